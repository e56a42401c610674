# Three PSDB nodes with TLS and a first user: PSDB_PASSWORD=... docker compose up --wait
# docs/start/CONTAINERS.md describes the variables. Needs Docker Compose 2.23.1 or later.
name: psdb

x-container: &container
  image: ${PSDB_IMAGE:-psdb:0.1.0}
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  restart: unless-stopped
  stop_grace_period: 2m
  ulimits:
    nofile: 65536
  depends_on:
    psdb-secret:
      condition: service_completed_successfully
  configs:
    - source: psdb
      target: /etc/psdb/psdb.toml
  healthcheck:
    test: [CMD, psdb, ready]
    interval: 2s
    timeout: 5s
    retries: 5
    start_period: 1m

x-environment: &environment
  PSDB_CONFIG: /etc/psdb/psdb.toml
  PSDB_AUTHORITIES_FILE: /srv/public/authorities.pem
  PSDB_FIRST_USER: ${PSDB_USER:-admin}
  PSDB_FIRST_PASSWORD: &password ${PSDB_PASSWORD:?set it to the password of the first user}
  PSDB_REPLICA_SET: ${PSDB_REPLICA_SET:-}
  # For commands such as: docker compose exec psdb-1 psdb status
  PSDB_URI: mongodb://${PSDB_USER:-admin}@127.0.0.1/?tlsCAFile=/srv/public/authorities.pem
  PSDB_PASSWORD: *password

services:
  # Creates the secret by which the nodes admit each other, once.
  psdb-secret:
    <<: *container
    command: [config, secret, /srv/secret/cluster]
    network_mode: none
    healthcheck:
      disable: true
    volumes:
      - psdb-secret:/srv/secret

  psdb-1:
    <<: *node
    hostname: psdb-1
    environment:
      <<: *environment
      PSDB_NODE: psdb-1
      PSDB_ADVERTISE_CLIENT: ${PSDB_ADVERTISE_CLIENT_1:-}
    ports:
      - 127.0.0.1:27017:27017
      - 127.0.0.1:27217:27217
    volumes:
      - psdb-1:/var/lib/psdb
      - psdb-secret:/srv/secret:ro
      - psdb-public:/srv/public

  psdb-2:
    <<: *node
    hostname: psdb-2
    environment:
      <<: *environment
      PSDB_NODE: psdb-2
      PSDB_ADVERTISE_CLIENT: ${PSDB_ADVERTISE_CLIENT_2:-}
    ports:
      - 127.0.0.1:27018:27017
      - 127.0.0.1:27218:27217
    volumes:
      - psdb-2:/var/lib/psdb
      - psdb-secret:/srv/secret:ro
      - psdb-public:/srv/public

  psdb-3:
    <<: *node
    hostname: psdb-3
    environment:
      <<: *environment
      PSDB_NODE: psdb-3
      PSDB_ADVERTISE_CLIENT: ${PSDB_ADVERTISE_CLIENT_3:-}
    ports:
      - 127.0.0.1:27019:27017
      - 127.0.0.1:27219:27217
    volumes:
      - psdb-3:/var/lib/psdb
      - psdb-secret:/srv/secret:ro
      - psdb-public:/srv/public

configs:
  psdb:
    content: |
      auth = true
      cluster_secret_file = "/srv/secret/cluster"

      [[nodes]]
      name = "psdb-1"
      listen = "0.0.0.0"
      advertise = "psdb-1"

      [[nodes]]
      name = "psdb-2"
      listen = "0.0.0.0"
      advertise = "psdb-2"

      [[nodes]]
      name = "psdb-3"
      listen = "0.0.0.0"
      advertise = "psdb-3"

volumes:
  psdb-1:
  psdb-2:
  psdb-3:
  psdb-secret:
  # Has authorities.pem, which applications need as tlsCAFile.
  psdb-public:
