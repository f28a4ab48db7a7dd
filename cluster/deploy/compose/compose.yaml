# A small cluster with TLS on one Docker host. Volume subpaths need Docker Engine 26 or later.
name: agora

x-tls: &tls {type: volume, source: tls, target: /etc/agora/tls, read_only: true}
x-process: &process
  image: agora:0.1.0
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  stop_grace_period: 20s
  configs:
    - {source: cluster, target: /etc/agora/cluster.toml}
    - {source: check-volume, target: /etc/agora/check-volume.sh}
    - {source: install-data, target: /etc/agora/install-data.sh}
  depends_on: {certificates: {condition: service_completed_successfully}}
x-server: &server
  <<: *process
  healthcheck:
    test: [CMD, curl, --silent, --show-error, --fail-with-body, --noproxy, "*", "http://127.0.0.1:9100/readyz"]
    interval: 5s
    timeout: 3s
    retries: 3
    # A large state takes long to load. The first success ends this period.
    start_period: 10m
x-member: &member
  <<: *server
  # With all its files open, a node can still be backed up after its directory was deleted.
  ulimits: {nofile: 65536}
  # The command is `serve NAME ...`.
  entrypoint: [sh, -ec, 'sh /etc/agora/check-volume.sh "$$2"; exec agora "$$@"', sh]

services:
  certificates:
    image: agora:0.1.0
    build: {context: ../../.., dockerfile: cluster/deploy/Dockerfile}
    entrypoint: [sh, /issue.sh, /etc/agora/tls]
    command: >-
      customer-1 customer-2 customer-3 product-1 product-2 product-3
      seller-1 seller-2 buyer-1 buyer-2 financial financial-2 financial-3 admin
    configs: [{source: issue, target: /issue.sh}]
    volumes: ["tls:/etc/agora/tls"]
  admin:
    <<: *process
    profiles: [tools]
    restart: "no"
    command: status --config /etc/agora/cluster.toml
    volumes:
      # On disk: an audit's temporary files grow with the purchases.
      - /tmp
      - {<<: *tls, volume: {subpath: admin}}
      - backups:/var/lib/agora
  backup:
    <<: *process
    entrypoint: [sh, /daily.sh]
    command: backup /var/lib/agora/backups --keep 14 --config /etc/agora/cluster.toml
    configs:
      - {source: cluster, target: /etc/agora/cluster.toml}
      - {source: daily, target: /daily.sh}
    volumes:
      - {<<: *tls, volume: {subpath: admin}}
      - backups:/var/lib/agora
  customer-1:
    <<: *member
    command: serve customer-1 --config /etc/agora/cluster.toml
    volumes:
      - {<<: *tls, volume: {subpath: customer-1}}
      - customer-1:/var/lib/agora
  customer-2:
    <<: *member
    command: serve customer-2 --config /etc/agora/cluster.toml
    volumes:
      - {<<: *tls, volume: {subpath: customer-2}}
      - customer-2:/var/lib/agora
  customer-3:
    <<: *member
    command: serve customer-3 --config /etc/agora/cluster.toml
    volumes:
      - {<<: *tls, volume: {subpath: customer-3}}
      - customer-3:/var/lib/agora
  product-1:
    <<: *member
    command: serve product-1 --config /etc/agora/cluster.toml
    volumes:
      - {<<: *tls, volume: {subpath: product-1}}
      - product-1:/var/lib/agora
  product-2:
    <<: *member
    command: serve product-2 --config /etc/agora/cluster.toml
    volumes:
      - {<<: *tls, volume: {subpath: product-2}}
      - product-2:/var/lib/agora
  product-3:
    <<: *member
    command: serve product-3 --config /etc/agora/cluster.toml
    volumes:
      - {<<: *tls, volume: {subpath: product-3}}
      - product-3:/var/lib/agora
  seller-1:
    <<: *server
    command: serve seller-1 --config /etc/agora/cluster.toml
    volumes:
      - {<<: *tls, volume: {subpath: seller-1}}
    ports: ["127.0.0.1:8101:8101"]
  seller-2:
    <<: *server
    command: serve seller-2 --config /etc/agora/cluster.toml
    volumes:
      - {<<: *tls, volume: {subpath: seller-2}}
    ports: ["127.0.0.1:8102:8101"]
  buyer-1:
    <<: *server
    command: serve buyer-1 --config /etc/agora/cluster.toml
    volumes:
      - {<<: *tls, volume: {subpath: buyer-1}}
    ports: ["127.0.0.1:8201:8201"]
  buyer-2:
    <<: *server
    command: serve buyer-2 --config /etc/agora/cluster.toml
    volumes:
      - {<<: *tls, volume: {subpath: buyer-2}}
    ports: ["127.0.0.1:8202:8201"]
  financial:
    <<: *member
    command: serve financial --config /etc/agora/cluster.toml
    volumes:
      - {<<: *tls, volume: {subpath: financial}}
      - financial:/var/lib/agora
  financial-2:
    <<: *member
    command: serve financial-2 --config /etc/agora/cluster.toml
    volumes:
      - {<<: *tls, volume: {subpath: financial-2}}
      - financial-2:/var/lib/agora
  financial-3:
    <<: *member
    command: serve financial-3 --config /etc/agora/cluster.toml
    volumes:
      - {<<: *tls, volume: {subpath: financial-3}}
      - financial-3:/var/lib/agora

configs:
  cluster: {file: cluster.toml}
  issue: {file: issue.sh}
  daily: {file: daily.sh}
  check-volume: {file: ../helm/files/check-volume.sh}
  install-data: {file: ../helm/files/install-data.sh}

volumes:
  tls:
  backups:
  customer-1:
  customer-2:
  customer-3:
  product-1:
  product-2:
  product-3:
  financial:
  financial-2:
  financial-3:
