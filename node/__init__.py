"""Lepton: a peer-to-peer daemon with which organisations build AI together without a central server.

`node/README.md` describes the architecture and the layers of packages.
"""

import os
import sys

from node.base.earlier_paths import AliasImporter

__version__ = "0.8.0"

sys.meta_path.insert(0, AliasImporter())

# The learner's process is started by fork and exec. gRPC's fork handlers abort some of those children, and it reads
# this when it is first imported: so it is said before anything of ours can import it.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
# Its informational lines would stand unformatted between the daemon's own.
os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
