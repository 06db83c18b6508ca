"""`data verify`: the self-check of the vault at full speed, which also decrypts every chunk and reads remote stores."""

from collections.abc import Callable
from functools import partial
from itertools import chain

from node.api.data_results import (
    Problem,
    Verified,
)
from node.api.datasets.versions import (
    delete_orphans,
    read_lost,
    scan_versions,
)
from node.api.session import Progress, Session, progress_counter, run_in_thread
from node.app.admin.integrity.stores import Stores, find_damage
from node.app.admin.integrity.vault import replica_parts, sealed_parts
from node.app.folder.settings import Folder
from node.edge.vault import (
    Vault,
    Version,
    VersionDamaged,
)


async def verify_vault(session: Session, name: str | None, progress: Progress) -> Verified:
    """See `Data.verify`."""
    vault = await session.vault()
    orphans = await run_in_thread(lambda: delete_orphans(vault))
    versions, damages = scan_versions(vault, name)
    own_prefix = f"{session.settings.org}/"
    problems = [Problem(damage.data.removeprefix(own_prefix), damage.number, None, damage.reason) for damage in damages]
    advance = progress_counter(progress, sum(version.plain_bytes for version in versions))
    for version in versions:
        problems += await run_in_thread(partial(_verify_version, vault, version, advance))
    lost = await run_in_thread(lambda: read_lost(session, name))
    problems += [Problem(one.name, one.version, None, one.message + ": " + one.advice) for one in lost]
    if name is None:
        stores = Stores(Folder(session.folder), session.settings.org_id, vault)
        others = await run_in_thread(lambda: find_damage(chain(sealed_parts(stores), replica_parts(stores))))
        problems += [Problem("", 0, None, damage.says + ": " + damage.advice) for damage in others]
    return Verified(len(versions) + len(damages) + len(lost), tuple(problems), tuple(orphans))


def _verify_version(vault: Vault, version: Version, progress: Callable[[int], None]) -> list[Problem]:
    name = version.name if version.received is None else version.data
    try:
        return [
            Problem(name, version.number, problem.chunk, problem.reason) for problem in vault.verify(version, progress)
        ]
    except VersionDamaged as error:
        return [Problem(name, version.number, None, str(error))]
