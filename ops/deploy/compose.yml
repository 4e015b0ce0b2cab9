# One node:  docker compose -f ops/deploy/compose.yml up --build
# Then:      docker compose -f ops/deploy/compose.yml exec node twinctl doctor
services:
  node:
    build:
      context: ../..
      dockerfile: ops/deploy/Dockerfile
    image: twinmesh
    restart: unless-stopped
    # Allows time for the final checkpoint.
    stop_grace_period: 45s
    ports:
      - "8080:8080"
      - "8443:8443/udp"
      - "8443:8443/tcp"
    volumes:
      - data:/data
    # The node writes only to /data.
    read_only: true
    cap_drop: [ALL]
    security_opt:
      - no-new-privileges:true
volumes:
  data:
