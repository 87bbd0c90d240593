# Three nodes of the example `counter`, on the Nomad clients alpha, beta and gamma. See README.md in this folder.
job "counter" {
  group "nodes" {
    count = 3

    # Nomad reserves a static port per address. A client with two addresses could get two nodes, with one volume.
    constraint {
      operator = "distinct_hosts"
      value    = "true"
    }

    # By default, Nomad gives up the nodes of a client that misses its heartbeats, and stops them when it returns. An
    # outage of the Nomad servers can do that to all nodes at the same time.
    disconnect {
      lost_after = "720h"
      replace    = false
      reconcile  = "keep_original"
    }

    # After `attempts` restarts, Nomad waits for the rest of `interval`. The defaults are 2 restarts and 30 minutes.
    restart {
      mode     = "delay"
      attempts = 5
      delay    = "2s"
      interval = "20s"
    }

    # A port covers both TCP and UDP. The port `cluster` is static, so that the seeds stay valid.
    network {
      port "cluster" { static = 60001 }
      port "http" { to = 8081 }
    }

    volume "data" {
      type   = "host"
      source = "counter"
    }

    # An update replaces one node at a time, and waits for this check.
    service {
      provider = "nomad"
      port     = "http"
      check {
        type     = "http"
        path     = "/readyz"
        interval = "2s"
        timeout  = "1s"
      }
    }

    task "counter" {
      driver = "docker"
      # A graceful shutdown takes at most 10 s. The default is 5 s.
      kill_timeout = "30s" # Add SLIMCLUSTER_JOB_GRACE_PERIOD, if you set it.

      config {
        image = "registry.example.com/counter:1"
        ports = ["cluster", "http"]
      }

      # The node reads this limit, in MiB, from its cgroup. The default is 300.
      resources {
        memory = 1024
      }

      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      # Other hosts cannot reach the container's address, so the node advertises the addresses of its host.
      env {
        SLIMCLUSTER_CLUSTER        = "counter"
        SLIMCLUSTER_NODES          = "3"
        SLIMCLUSTER_SEEDS          = "alpha:60001,beta:60001,gamma:60001"
        SLIMCLUSTER_NAME           = "${node.unique.name}"
        SLIMCLUSTER_ZONE           = "${node.datacenter}"
        SLIMCLUSTER_ADVERTISE      = "${NOMAD_ADDR_cluster}"
        SLIMCLUSTER_ADVERTISE_HTTP = "${NOMAD_ADDR_http}"
      }

      # By default, Nomad watches the variable. It restarts all nodes when the key changes, and may kill them when its
      # servers stay unreachable.
      template {
        destination = "secrets/env"
        env         = true
        once        = true
        data        = "SLIMCLUSTER_KEY={{ with nomadVar \"nomad/jobs/counter\" }}{{ .key }}{{ end }}"
      }
    }
  }
}
