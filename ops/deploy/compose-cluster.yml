# Three nodes:  docker compose -f ops/deploy/compose-cluster.yml up --build
# Then:         docker compose -f ops/deploy/compose-cluster.yml exec n1 twinctl node list
#
# n1 creates the cluster. On the first run, n2 and n3 restart for a few seconds until their join tokens have been written.
# Gateways on this machine use 127.0.0.1:8443,127.0.0.1:8444,127.0.0.1:8445. For remote gateways, set TWINMESH_HOST to this machine's name.
x-node: &node
  image: twinmesh
  restart: unless-stopped
  # Allows time for the leadership transfer and the final checkpoint.
  stop_grace_period: 45s
  # The node writes only to /data.
  read_only: true
  cap_drop: [ALL]
  security_opt:
    - no-new-privileges:true
x-invitation: &invitation
  image: twinmesh
  depends_on: [n1]
  # Retries until n1 responds. If the node has already joined, the command reports that and exits.
  restart: on-failure
  read_only: true
  cap_drop: [ALL]
  security_opt:
    - no-new-privileges:true
services:
  n1:
    <<: *node
    build:
      context: ../..
      dockerfile: ops/deploy/Dockerfile
    environment:
      TWIND_NODE_NAME: n1
      TWIND_MEMORY: 512MiB
      TWIND_PEER: 0.0.0.0:9443
      TWIND_ADVERTISE_PEER: n1:9443
      TWIND_ADVERTISE: ${TWINMESH_HOST:-127.0.0.1}
    ports:
      - "8080:8080"
      - "8443:8443/udp"
      - "8443:8443/tcp"
    volumes:
      - n1:/data
  n2:
    <<: *node
    environment:
      TWIND_NODE_NAME: n2
      TWIND_MEMORY: 512MiB
      # The node advertises the ports that it listens on, so the host must publish the same ports.
      TWIND_HTTP: 0.0.0.0:8081
      TWIND_QUIC: 0.0.0.0:8444
      TWIND_PEER: 0.0.0.0:9443
      TWIND_ADVERTISE_PEER: n2:9443
      TWIND_ADVERTISE: ${TWINMESH_HOST:-127.0.0.1}
      TWIND_JOIN: n1:9443
      TWIND_JOIN_TOKEN_FILE: /data/join.token
    ports:
      - "8081:8081"
      - "8444:8444/udp"
      - "8444:8444/tcp"
    volumes:
      - n2:/data
  n3:
    <<: *node
    environment:
      TWIND_NODE_NAME: n3
      TWIND_MEMORY: 512MiB
      TWIND_HTTP: 0.0.0.0:8082
      TWIND_QUIC: 0.0.0.0:8445
      TWIND_PEER: 0.0.0.0:9443
      TWIND_ADVERTISE_PEER: n3:9443
      TWIND_ADVERTISE: ${TWINMESH_HOST:-127.0.0.1}
      TWIND_JOIN: n1:9443
      TWIND_JOIN_TOKEN_FILE: /data/join.token
    ports:
      - "8082:8082"
      - "8445:8445/udp"
      - "8445:8445/tcp"
    volumes:
      - n3:/data
  invite-n2:
    <<: *invitation
    entrypoint: ["/usr/bin/twinctl", "node", "invite", "--for", "n2", "--out", "/data/join.token"]
    environment:
      TWINMESH_URL: https://n1:8080
      TWINMESH_TOKEN_FILE: /n1/admin.token
      TWINMESH_CA: /n1/ca.pem
    volumes:
      - n1:/n1:ro
      - n2:/data
  invite-n3:
    <<: *invitation
    entrypoint: ["/usr/bin/twinctl", "node", "invite", "--for", "n3", "--out", "/data/join.token"]
    environment:
      TWINMESH_URL: https://n1:8080
      TWINMESH_TOKEN_FILE: /n1/admin.token
      TWINMESH_CA: /n1/ca.pem
    volumes:
      - n1:/n1:ro
      - n3:/data
volumes:
  n1:
  n2:
  n3:
