# Three nodes of the example `counter` on one host. See docs/operate/deploy.md.
# Each node is a service of its own, because the replicas of one service would share a named volume.
x-node: &node
  build:
    context: ../..
    dockerfile: examples/counter/Dockerfile
  restart: unless-stopped
  read_only: true
  # A graceful shutdown takes at most 10 s. The default of 10 s leaves no margin.
  stop_grace_period: 30s # Add SLIMCLUSTER_JOB_GRACE_PERIOD, if you set it.
  environment:
    SLIMCLUSTER_CLUSTER: counter
    SLIMCLUSTER_NODES: "3"
    SLIMCLUSTER_SEEDS: n1:60001,n2:60001,n3:60001
    SLIMCLUSTER_KEY: ${SLIMCLUSTER_KEY:?create a key with openssl rand -hex 32}
    # No cgroup limits these containers. The host must be able to spare this memory for each of the three.
    SLIMCLUSTER_MEMORY_LIMIT: 1GiB

services:
  n1:
    <<: *node
    hostname: n1
    ports: ["127.0.0.1:8081:8081"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    hostname: n2
    ports: ["127.0.0.1:8082:8081"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    hostname: n3
    ports: ["127.0.0.1:8083:8081"]
    volumes: ["n3:/data"]

volumes:
  n1:
  n2:
  n3:
