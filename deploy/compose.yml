# Four organisations on one machine, to try Lepton in containers:
#   docker compose --file deploy/compose.yml up      (or podman-compose)
# In production, each organisation runs one container on its own machine.

x-member: &member
  image: lepton
  # The service `found` builds the image. Never pull it: a registry's `lepton` is not this project.
  pull_policy: never
  volumes: [members:/member]
  restart: on-failure
  depends_on:
    found: {condition: service_completed_successfully}
  # podman-compose 1.0 ignores that condition.
  entrypoint: [sh, -c, "until [ -e network.json ]; do sleep 1; done; exec lepton run --log-json"]

services:
  north: {<<: *member, environment: {LEPTON_DIR: /member/north}}
  east: {<<: *member, environment: {LEPTON_DIR: /member/east}}
  south: {<<: *member, environment: {LEPTON_DIR: /member/south}}
  west: {<<: *member, environment: {LEPTON_DIR: /member/west}}

  # Creates the four member folders and their network on the first run.
  found:
    image: lepton
    pull_policy: build
    build: {context: .., dockerfile: deploy/Containerfile, args: [TORCH_INDEX]}
    volumes: [members:/member]
    entrypoint: [sh, -euc]
    command:
      - |
        [ ! -e network.json ] || exit 0
        (umask 077; head -c 24 /dev/urandom | base64 > passphrase)
        for org in north east south west; do
          lepton --dir $$org init --org $$org --listen 0.0.0.0:7400 --address $$org:7400 \
            --join-listen 0.0.0.0:7401 --passphrase-file passphrase
        done
        lepton --dir north network found --name trial --out draft.json */card.json
        for org in east south west; do lepton --dir $$org network sign draft.json; done
        for org in north east south west; do lepton --dir $$org network install draft.json; done
        mv draft.json network.json

volumes:
  members:
