"""The `[network]` table, the credentials file, and the options of `lepton network join` that fill them."""

import traceback

import pytest

from node.app.folder.proxy import network_settings, read_proxy, save_network
from node.app.folder.settings import Folder, SettingsError, read_settings
from node.edge.storage import write_atomically
from node.edge.transport import Proxy

URL = "http://proxy.test:3128"


def configure(root, table=""):
    Folder(root).settings.write_text(f'org = "north"\nlisten = "127.0.0.1:7400"\n[egress]\nnorm_max = 5.0\n{table}')


def test_options_are_saved_once_and_other_settings_are_kept(tmp_path):
    configure(tmp_path)
    write_atomically(tmp_path / "login", "\N{BYTE ORDER MARK}me:p@ss:wörd \r\n".encode(), mode=0o600)

    for _ in range(2):
        save_network(tmp_path, network_settings(tmp_path, URL + "/", ["10.0.0.0/8", ".north.test"], tmp_path / "login"))

    settings = read_settings(tmp_path)
    assert (settings.egress.norm_max, settings.network.proxy_credentials_file) == (5.0, "login")
    expected = Proxy("proxy.test:3128", ("10.0.0.0/8", ".north.test"), "me:p@ss:wörd".encode())
    assert read_proxy(tmp_path, network_settings(tmp_path, None, [], None)) == expected
    with pytest.raises(SettingsError, match=r"already has a different \[network\] table"):
        network_settings(tmp_path, "http://other.test:8080", [], None)


@pytest.mark.parametrize(
    ("table", "message"),
    [
        ('proxy = "http://me:hunter2@proxy.test:3128"', "must not contain credentials"),
        ('proxy = "me:hunter2"', "expected http://host:port"),
        ('proxy = "https://proxy.test:3128"', "expected http://host:port"),
        ('proxy = "http://proxy.test"', "expected http://host:port"),
        (f'proxy = "{URL}"\nno_proxy = ["a.test,b.test"]', "expected one domain"),
        (f'proxy = "{URL}"\nno_proxy = ["a.test:7400"]', "expected one domain"),
        (f'proxy = "{URL}"\nno_proxy = ["10.0.0"]', "expected one domain"),
        (f'proxy = "{URL}"\nproxy_credentials_file = "me:hunter2"', "cannot read the proxy credentials"),
        (f'proxy = "{URL}"\npassword = "hunter2"', "no such key"),
        ('no_proxy = ["a.test"]', "no effect without proxy"),
    ],
)
def test_invalid_settings_are_explained_without_quoting_them(tmp_path, table, message):
    configure(tmp_path, f"[network]\n{table}\n")

    with pytest.raises(SettingsError, match=message) as caught:
        read_proxy(tmp_path, read_settings(tmp_path).network)

    assert "hunter2" not in "".join(traceback.format_exception(caught.value))


@pytest.mark.parametrize(
    ("content", "mode", "message"),
    [
        (b"me:hunter2", 0o644, "chmod 600"),
        (b"hunter2", 0o600, "USER:PASSWORD"),
        (b"me:hunter2\nyou:other\n", 0o600, "one line"),
        ("me:hunter2".encode("utf-16"), 0o600, "UTF-8"),
        (b"me:" + b"hunter2" * 1_000, 0o600, "one line"),
    ],
    ids=["exposed", "no-user", "two-lines", "utf-16", "too-long"],
)
def test_an_unusable_credentials_file_is_explained_without_quoting_it(tmp_path, content, mode, message):
    configure(tmp_path, f'[network]\nproxy = "{URL}"\nproxy_credentials_file = "login"\n')
    (tmp_path / "login").write_bytes(content)
    (tmp_path / "login").chmod(mode)

    with pytest.raises(SettingsError, match=message) as caught:
        read_proxy(tmp_path, read_settings(tmp_path).network)

    assert "hunter2" not in str(caught.value)
