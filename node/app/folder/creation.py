"""Creates members' folders and the genesis file of a network."""

import socket
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from node.app.folder.certificate_term import TLS_DAYS, record_term
from node.app.folder.settings import Folder, Settings, SettingsError, read_settings, refuse_drill, write_settings
from node.app.folder.settings_file import set_setting
from node.app.text.timestamps import DAY_MS
from node.base.addresses import is_loopback
from node.base.messages import Message
from node.base.types import Card, Digest, Genesis, OrgId, Parameters, chain_id, is_org_id, predecessor_of
from node.edge.storage import (
    PRIVATE_MODE,
    PUBLIC_MODE,
    FileVoteLog,
    GenesisDraft,
    SqliteReader,
    create_keys,
    draft_genesis,
    load_organisation_key,
    make_private_folder,
    read_card,
    read_genesis,
    read_passphrase,
    sign_genesis,
    write_atomically,
    write_card,
    write_genesis_draft,
)
from node.edge.storage.keys import RandomPassphrase
from node.ledger.genesis import verify_genesis

PEERS_MAX = 1_024
"""The maximum number of peer cards read from a member's folder."""
LOOPBACK = "127.0.0.1:0"
"""The default listener: a free port that only this machine reaches."""


def create_member(
    root: Path,
    org: str,
    *,
    listen: str,
    addresses: Sequence[str],
    passphrase_file: Path | None,
    prompt: Callable[[], str] | None,
    tls_days: int = TLS_DAYS,
    join_listen: str | None = None,
    outbound_only: bool = False,
    generated: RandomPassphrase | None = None,
) -> Card:
    """Create a member's folder with settings, keys and card. Raises `SettingsError`, `FileError`, `OSError`.

    If the port in `listen` is 0, the system chooses one, which is then written to the settings. Without `addresses`,
    the card names `listen`, or nothing if `outbound_only`. An empty vote log is created, which records that these keys
    have signed nothing yet. `generated` is the passphrase that the caller has just written to `passphrase_file`.
    """
    if not is_org_id(org):
        raise SettingsError(
            f"{org!r} is not a valid organisation name: use 1 to 63 characters of a-z, 0-9, '-' and '_'"
        )
    refuse_drill(root)
    folder = Folder(root)
    if folder.settings.exists():
        raise SettingsError(f"{root} is already a member's folder; choose another, or delete it to start over")
    listen = listen_address(listen)
    if join_listen is not None:
        join_listen = listen_address(join_listen)
        if join_listen.rpartition(":")[2] == listen.rpartition(":")[2]:
            raise SettingsError(f"the join address {join_listen} needs a different port than {listen}")
    published = () if outbound_only else tuple(addresses) or (listen,)
    passphrase = generated or read_passphrase(passphrase_file, prompt)
    make_private_folder(root)
    try:
        until_ms = time.time_ns() // 1_000_000 + tls_days * DAY_MS
        card = create_keys(root, OrgId(org), published, passphrase, until_ms)
    except ValueError as error:
        raise SettingsError(str(error)) from error
    write_card(folder.card, card)
    record_term(folder, tls_days)
    write_atomically(folder.votes, b"", mode=PRIVATE_MODE)
    passphrase_setting = _passphrase_setting(root, passphrase_file)
    write_settings(root, Settings(org=org, listen=listen, join_listen=join_listen, passphrase_file=passphrase_setting))
    return card


def listen_address(address: str) -> str:
    """Validate a host:port, and replace port 0 with a free port."""
    host, _, port = address.rpartition(":")
    if not host or not port.isdecimal() or int(port) > 65_535:
        raise SettingsError(f"{address!r} is not a valid address: use host:port, such as 0.0.0.0:7400")
    if int(port) != 0:
        return address
    # Imported here because it loads gRPC, which would slow down every command.
    from node.edge.transport import free_port

    return f"{host}:{free_port()}"


def _passphrase_setting(root: Path, passphrase_file: Path | None) -> str | None:
    if passphrase_file is None:
        return None
    resolved = passphrase_file.resolve()
    return str(resolved.relative_to(root.resolve())) if resolved.is_relative_to(root.resolve()) else str(resolved)


def member_passphrase(root: Path, settings: Settings, prompt: Callable[[], str] | None) -> str:
    """The passphrase of the member's keys, from the file in the settings, a systemd credential, or the prompt."""
    file = root / settings.passphrase_file if settings.passphrase_file else None
    return read_passphrase(file, prompt)


def draft_network(name: str, cards: Sequence[Path], out: Path, parameters: Parameters) -> GenesisDraft:
    """Write an unsigned genesis file for the founders with these cards. Raises `FileError`, `SettingsError`."""
    if out.exists():
        raise SettingsError(f"{out} already exists, and signatures in it would be lost; choose another file with --out")
    body = draft_genesis(name, time.time_ns() // 1_000_000, [read_card(card) for card in cards], parameters)
    write_genesis_draft(out, body)
    return GenesisDraft(body, {})


def sign_network(root: Path, genesis: Path, prompt: Callable[[], str] | None) -> GenesisDraft:
    """Add this organisation's signature to the genesis file. Raises `FileError`, `SettingsError`."""
    settings = read_settings(root)
    card = read_card(Folder(root).card)
    passphrase = member_passphrase(root, settings, prompt)
    organisation = load_organisation_key(root, passphrase, card.body.organisation_key)
    return sign_genesis(genesis, settings.org_id, organisation)


def install_network(root: Path, genesis_file: Path) -> tuple[Genesis, Digest, bool]:
    """Copy the signed genesis into the member's folder and start its vote log.

    Returns the genesis, the chain's id, and whether this organisation is a founder. The daemon of any other
    organisation connects to the founders until they admit its card.

    If the vote log that was created with the keys is missing, the keys come from a backup and may have signed votes
    that are no longer recorded. No log is started then, so the daemon abstains until it cannot contradict them. If
    the folder already has this network's chain, only the missing genesis file is restored.
    Raises `FileError`, `SettingsError`.
    """
    settings = read_settings(root)
    folder = Folder(root)
    genesis = read_genesis(genesis_file)
    verify_genesis(genesis)
    founder_card = next((card for card in genesis.body.cards if card.body.org == settings.org_id), None)
    card = read_card(folder.card)
    # A later card may have a new organisation key. The members decide whether it is valid, not the genesis file.
    is_later = founder_card is not None and card.body.sequence > founder_card.body.sequence
    if founder_card is not None and founder_card.body.organisation_key != card.body.organisation_key and not is_later:
        raise SettingsError(
            Message.of(
                "the genesis lists a different organisation named {org}, or its earlier keys. If you are a newcomer, "
                "join with another --org and an empty --dir. If you have lost those keys, first run: "
                "{lepton keys reset} --after-card NUMBER. If the network has not started, ask the founders to draft "
                "it again with {card}",
                org=settings.org,
                card=folder.card,
            )
        )
    has_votes = folder.votes.exists() and folder.votes.stat().st_size > 0
    chain = chain_id(genesis.body)
    lost_genesis = folder.ledger.exists() and not folder.genesis.exists() and _chain_of(folder.ledger) == chain
    if (has_votes or folder.genesis.exists() or folder.ledger.exists()) and not lost_genesis:
        advice = "use another folder for another network"
        if predecessor_of(genesis.body) is not None:
            advice += Message.of(
                ". If that one was refounded, first run {lepton network refound} with the new genesis file"
            )
        raise SettingsError(f"{root} already belongs to a network; " + advice)
    new_log = folder.votes.with_name("votes.begun")
    new_log.unlink(missing_ok=True)
    if folder.votes.exists() and not lost_genesis:
        FileVoteLog.create(new_log, chain)
    # If the disk is full, this or an earlier write fails, and the command can be repeated.
    write_atomically(folder.genesis, genesis_file.read_bytes(), mode=PUBLIC_MODE)
    if new_log.exists():
        new_log.rename(folder.votes)
    return genesis, chain, founder_card is not None


def create_solo_network(root: Path, name: str, parameters: Parameters, prompt: Callable[[], str] | None) -> Genesis:
    """Create a network with this organisation as its only founder.

    Raises the same errors as `sign_network` and `install_network`.
    """
    with tempfile.TemporaryDirectory(dir=root) as directory:
        draft = Path(directory, "genesis.json")
        draft_network(name, [Folder(root).card], draft, parameters)
        sign_network(root, draft, prompt)
        return install_network(root, draft)[0]


def open_join_port(root: Path) -> str:
    """Return the host:port for join requests, adding `join_listen` to the settings if it is missing.

    The daemon opens it within seconds, or when it starts. Raises `SettingsError`, `OSError`.
    """
    settings = read_settings(root)
    if settings.join_listen is not None:
        return settings.join_listen
    host, _, port = settings.listen.rpartition(":")
    # A firewall needs a port that its operator can predict. Members that share loopback may have adjacent ports.
    join_port = 0
    if port.isdecimal() and not is_loopback(settings.listen) and _is_free(int(port) + 1):
        join_port = int(port) + 1
    listen = listen_address(f"{host}:{join_port}")
    set_setting(root, "join_listen", listen)
    return listen


def _is_free(port: int) -> bool:
    try:
        with socket.socket() as probe:
            probe.bind(("", port))
    except OSError, OverflowError:
        return False
    return True


def _chain_of(ledger: Path) -> bytes:
    reader = SqliteReader(ledger)
    try:
        return reader.chain_id()
    finally:
        reader.close()


def keep_peers(root: Path, files: Sequence[Path]) -> None:
    """Verify peer cards and store those that are newer. Raises `FileError`, `OSError`."""
    keep_cards(root, [read_card(file) for file in files])


def keep_cards(root: Path, cards: Sequence[Card]) -> None:
    """Store already verified peer cards if they are newer. Raises `FileError`, `OSError`.

    A stored card with another organisation key is always replaced, because it may be from an impostor.
    """
    directory = Folder(root).peers
    if cards:
        make_private_folder(directory)
    for card in cards:
        path = directory / f"{card.body.org}.json"
        stored = read_card(path).body if path.exists() else None
        is_same = stored is not None and stored.organisation_key == card.body.organisation_key
        if stored is None or not is_same or stored.sequence < card.body.sequence:
            write_card(path, card)


def read_peer_cards(root: Path) -> dict[OrgId, Card]:
    """The peers' cards that the operator has stored. Raises `FileError`."""
    directory = Folder(root).peers
    paths = sorted(directory.glob("*.json"))[:PEERS_MAX] if directory.exists() else []
    return {card.body.org: card for card in map(read_card, paths)}
