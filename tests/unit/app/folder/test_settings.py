"""A member's settings: what is written is read, and what cannot be is refused in words."""

import os

import pytest

from node.app.folder.settings import Folder, Settings, SettingsError, read_settings, write_settings


@pytest.mark.parametrize("file", ["passphrase", '/the "north"/schlüssel', "/mnt/a\\there"])
def test_what_is_written_is_read(tmp_path, file):
    settings = Settings(org="north", listen="127.0.0.1:7400", passphrase_file=file)

    write_settings(tmp_path, settings)

    assert read_settings(tmp_path) == settings


@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives a folder away")
def test_settings_in_another_users_folder_are_not_read(tmp_path):
    write_settings(tmp_path, Settings(org="north", listen="127.0.0.1:7400"))
    os.chown(tmp_path, 65_534, 65_534)

    with pytest.raises(SettingsError, match="belongs to another user: run this command with sudo -u"):
        read_settings(tmp_path)


def test_settings_that_anybody_may_have_written_are_not_read(tmp_path):
    write_settings(tmp_path, Settings(org="north", listen="127.0.0.1:7400"))
    tmp_path.chmod(0o777)

    with pytest.raises(SettingsError, match="is world-writable"):
        read_settings(tmp_path)


def test_the_egress_policy_is_read(tmp_path):
    write_settings(tmp_path, Settings(org="north", listen="127.0.0.1:7400"))
    path = Folder(tmp_path).settings
    path.write_text(path.read_text() + "[egress]\nnorm_max = 2.5\nvalues_max = 1000\n")

    egress = read_settings(tmp_path).egress

    assert (egress.norm_max, egress.values_max) == (2.5, 1000)


@pytest.mark.parametrize(
    "line",
    [
        "require_secur = true",
        'require_secure = "no"',
        "epsilon_max = true",
        "epsilon_max = nan",
        "epsilon_max = 0",
        'unit = "group_ids"',
        'unit = ""',
        "unit = true",
        "epsilon_max = 4\ndelta = 0.5",
        "delta = 1e-6",
        "contributors_min = 2.5",
        "contributors_min = 0",
    ],
)
def test_a_mistyped_egress_setting_is_an_error(tmp_path, line):
    Folder(tmp_path).settings.write_text(f'org = "north"\nlisten = "127.0.0.1:1"\n[egress]\n{line}\n')

    with pytest.raises(SettingsError, match="egress"):
        read_settings(tmp_path)


@pytest.mark.parametrize(
    "text",
    [
        'org = "North!"\nlisten = "127.0.0.1:1"',
        'org = "north"',
        'org = "north"\nlisten = "127.0.0.1:1"\ncolour = "red"',
        'org = "north"\nlisten = "127.0.0.1:1"\n[egress]\nnorm_max = -1',
        "org = ",
        'org = "north"\nlisten = "127.0.0.1:1"\npassphrase_file = "schlüssel"',
    ],
    ids=["name", "missing", "unknown", "negative", "syntax", "encoding"],
)
def test_what_cannot_be_read_names_the_file_in_one_sentence(tmp_path, text):
    Folder(tmp_path).settings.write_text(text, "latin-1")

    with pytest.raises(SettingsError, match=r"node\.toml") as raised:
        read_settings(tmp_path)

    assert "\n" not in str(raised.value)


def test_a_folder_without_settings_says_how_to_make_one(tmp_path):
    with pytest.raises(SettingsError, match="init --org"):
        read_settings(tmp_path)


def test_a_folder_that_lost_its_settings_alone_is_not_sent_to_init_which_would_refuse_it(tmp_path):
    Folder(tmp_path).card.touch()

    with pytest.raises(SettingsError, match="restore it, or write a new one"):
        read_settings(tmp_path)
