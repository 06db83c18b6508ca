"""Who installs a genesis, and cards of peers that people hand over: a changed address is no dead end."""

import asyncio
import resource
import shutil
from dataclasses import replace

import pytest
import typer

from node.app.daemon.members import LedgerMembers
from node.app.folder.creation import (
    create_member,
    draft_network,
    install_network,
    keep_peers,
    read_peer_cards,
    sign_network,
)
from node.app.folder.settings import Folder, SettingsError
from node.base.crypto import Ed25519Signer
from node.base.ports import Silence
from node.base.types import Card, OrgId, Parameters, PublicKey
from node.cli.basics import MemberFolder
from node.cli.networks.network import commands, install
from node.edge.storage import FileVoteLog, SqliteStore, load_organisation_key, read_card, read_genesis, write_card
from node.edge.storage.identity import sign_card
from node.ledger.contracts.membership import Present, Remove
from node.ledger.genesis import genesis_writes
from node.ledger.memory import MemoryState
from tests.tools.society import Society

A = OrgId("a")
PASSPHRASE = "correct horse battery staple"


@pytest.fixture(scope="module")
def founded(tmp_path_factory):
    """A founder `a` with a signed genesis, `b`, which is none, and another organisation that calls itself a."""
    root = tmp_path_factory.mktemp("founded")
    (root / "passphrase").write_text(PASSPHRASE)
    (root / "passphrase").chmod(0o600)
    for folder, org in (("a", "a"), ("b", "b"), ("other", "a")):
        create_member(
            root / folder, org, listen="127.0.0.1:0", addresses=(), passphrase_file=root / "passphrase", prompt=None
        )
    genesis = root / "genesis.json"
    draft_network("small", [Folder(root / "a").card], genesis, Parameters())
    sign_network(root / "a", genesis, None)
    return root


@pytest.fixture
def folders(founded, tmp_path):
    """A copy of it for each test: deriving keys from a passphrase is slow on purpose."""
    shutil.copytree(founded, tmp_path, dirs_exist_ok=True)
    return tmp_path


def newer(folders, **changes) -> Card:
    card = read_card(Folder(folders / "a").card)
    key = load_organisation_key(folders / "a", PASSPHRASE, card.body.organisation_key)
    return sign_card(key, replace(card.body, sequence=2, **changes))


def test_a_founder_and_an_applicant_install_the_same_genesis(folders):
    assert install_network(folders / "a", folders / "genesis.json")[2]
    assert not install_network(folders / "b", folders / "genesis.json")[2]
    assert Folder(folders / "b").genesis.exists()
    with pytest.raises(SettingsError, match="already"):
        install_network(folders / "b", folders / "genesis.json")


def test_a_full_disk_leaves_a_folder_that_belongs_to_no_network(folders):
    folder, limits = Folder(folders / "a"), resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (1_000, limits[1]))
    try:
        with pytest.raises(OSError, match="File too large"):
            install_network(folder.root, folders / "genesis.json")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)

    _, chain, _ = install_network(folder.root, folders / "genesis.json")
    assert FileVoteLog.open(folder.votes, chain).silence == Silence()


@pytest.mark.parametrize("org", ["a", "b"])
def test_who_installs_again_after_a_lost_disk_does_not_count_as_one_that_signed_nothing(folders, org):
    fresh, restored = Folder(folders / org), Folder(folders / "restored")
    restored.root.mkdir()
    for kept in ("keys", "card.json", "node.toml"):
        source = fresh.root / kept
        (shutil.copytree if source.is_dir() else shutil.copyfile)(source, restored.root / kept)

    silences = []
    for folder in (fresh, restored):
        _, chain, _ = install_network(folder.root, folders / "genesis.json")
        silences.append(FileVoteLog.open(folder.votes, chain).silence)

    assert silences == [Silence(), None]  # None: the daemon signs nothing until it knows how far it may have been.


def test_what_a_full_disk_refused_to_install_is_installed_once_there_is_room(folders):
    folder = Folder(folders / "a")
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    for bytes_max in (0, 500):
        resource.setrlimit(resource.RLIMIT_FSIZE, (bytes_max, hard))
        try:
            with pytest.raises(OSError, match="too large"):
                install_network(folder.root, folders / "genesis.json")
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))

    _, chain, _ = install_network(folder.root, folders / "genesis.json")

    assert read_genesis(folder.genesis) == read_genesis(folders / "genesis.json")
    assert FileVoteLog.open(folder.votes, chain).silence == Silence()


def test_a_genesis_file_that_was_lost_is_installed_again_as_the_doctor_says(folders):
    folder = Folder(folders / "a")
    genesis, chain, _ = install_network(folder.root, folders / "genesis.json")

    async def begin() -> None:
        async with await SqliteStore.open(folder.ledger, chain, genesis_writes(genesis)):
            pass

    asyncio.run(begin())
    votes = folder.votes.read_bytes()
    folder.genesis.unlink()

    install_network(folder.root, folders / "genesis.json")

    assert read_genesis(folder.genesis) == genesis
    assert folder.votes.read_bytes() == votes


def test_a_networks_name_steers_no_terminal(folders, capsys):
    genesis = folders / "evil.json"
    draft_network("trio\x1b[2J\nsigned by all", [Folder(folders / "a").card], genesis, Parameters())
    sign_network(folders / "a", genesis, None)
    context = typer.Context(typer.main.get_command(commands), obj=MemberFolder(folders / "b"))

    install(context, genesis)

    told = capsys.readouterr().out
    assert told.startswith(
        "Installed network trio\N{REPLACEMENT CHARACTER}[2J\N{REPLACEMENT CHARACTER}signed by all, chain"
    )


def test_another_organisation_of_a_founders_name_is_told_so(folders):
    with pytest.raises(SettingsError, match="a different organisation named a"):
        install_network(folders / "other", folders / "genesis.json")


def test_a_founder_that_renewed_its_organisation_key_installs_the_genesis_again(folders):
    card = read_card(Folder(folders / "a").card)
    renewed = Ed25519Signer(bytes(range(32)))
    body = replace(card.body, sequence=2, organisation_key=PublicKey(renewed.public_key))
    write_card(Folder(folders / "a").card, sign_card(renewed, body))

    assert install_network(folders / "a", folders / "genesis.json")[2]


def test_a_newer_card_of_the_same_organisation_key_is_dialled_first(folders):
    genesis, *_ = install_network(folders / "b", folders / "genesis.json")
    state = MemoryState()
    state.apply(genesis_writes(genesis))
    known = genesis.body.cards[0].body
    write_card(folders / "a2.json", newer(folders, addresses=("moved.example:7400",)))

    keep_peers(folders / "b", [folders / "a2.json"])
    keep_peers(folders / "b", [Folder(folders / "a").card])  # An older one changes nothing.

    members = LedgerMembers(state, read_peer_cards(folders / "b"))
    assert members.addresses(A) == ("moved.example:7400", *known.addresses)
    assert members.certificates(A) == (known.tls_certificate,)
    assert LedgerMembers(state, {}).addresses(A) == known.addresses


def test_a_false_card_that_was_handed_over_keeps_no_true_one_out(folders):
    thief = Ed25519Signer(bytes(range(32)))
    true = newer(folders, addresses=("moved.example:7400",))
    false = sign_card(thief, replace(true.body, sequence=1 << 62, organisation_key=PublicKey(thief.public_key)))
    for name, card in (("false.json", false), ("true.json", true)):
        write_card(folders / name, card)
        keep_peers(folders / "b", [folders / name])

    assert read_peer_cards(folders / "b") == {A: true}


def test_a_card_of_another_organisation_key_counts_for_nothing(folders):
    genesis, *_ = install_network(folders / "b", folders / "genesis.json")
    state = MemoryState()
    state.apply(genesis_writes(genesis))
    thief = Ed25519Signer(bytes(range(32)))
    body = replace(
        genesis.body.cards[0].body,
        sequence=9,
        organisation_key=PublicKey(thief.public_key),
        addresses=("thief.example:1",),
    )
    members = LedgerMembers(state, {A: sign_card(thief, body)})
    assert members.addresses(A) == genesis.body.cards[0].body.addresses


def test_to_who_was_removed_nothing_is_sealed():
    """A training round names it until the next block, and another member may ask for it and carry what is sealed."""
    society = Society(["a", "b", "c", "d"])
    members = LedgerMembers(society.state, {})
    assert members.data_key(A) == society.founding.card(A).body.data_key

    assert society.pass_motion(Remove(A)).accepted
    society.blocks(1)

    assert members.data_key(A) is None


BAD_ADDRESSES = (
    "",
    "host",
    "host:0",
    "host:99999",
    "host:7400x",
    "host:\u0667",
    ":7400",
    "a b:7400",
    "a..b:7400",
    f"{'a' * 64}.b:7400",
    f"{'a.' * 5_000}b:7400",
    "::1:7400",
    "[::1:7400",
    "[host]:7400",
    "[fe80::1%\0]:7400",
    "unix:/run/docker.sock",
    "unix:///run/docker.sock:1",
    "dns:///host:7400",
    "ipv4:192.0.2.1:5,192.0.2.2:10",
)


@pytest.mark.parametrize("bad", [BAD_ADDRESSES[:9], BAD_ADDRESSES[9:]])
def test_what_a_member_publishes_and_is_no_address_is_not_dialled(bad):
    """gRPC takes some for sockets of the machine that dials, and others ended what dials that member."""
    good = ("host.example:7400", "192.0.2.1:1", "[2001:db8::1]:65535")
    society = Society(["a", "b"])

    assert society.call("a", "present", Present(society.card("a", 2, addresses=(*bad, *good)), None)).accepted

    assert LedgerMembers(society.state, {}).addresses(A) == good
