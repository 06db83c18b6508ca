# Lets the members of compose.yml run each other's programs in the sandbox, under Podman:
#   podman-compose --file deploy/compose.yml --file deploy/compose.sandbox.yml up
# Docker needs other options; see docs/deploy.md.

services:
  north: {security_opt: ["unmask=/proc/*"]}
  east: {security_opt: ["unmask=/proc/*"]}
  south: {security_opt: ["unmask=/proc/*"]}
  west: {security_opt: ["unmask=/proc/*"]}
