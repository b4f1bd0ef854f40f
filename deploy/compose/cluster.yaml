# A cluster of three machines, as containers on one host: docker compose -f cluster.yaml up -d
# It survives the loss of any one container, but not of the host. docs/guides/install.md is the guide.
name: haystore-cluster

x-container: &container
  # `make image` builds it.
  image: haystore
  pull_policy: never
  read_only: true

x-machine: &machine
  <<: *container
  depends_on: {key: {condition: service_completed_successfully}}
  # Each machine appends its own name.
  entrypoint:
    - hay
    - server
    - --dir=/data
    - --cluster-key=/key/cluster.key
    - --peers=hay1,hay2,hay3
    - --internal-tls=required
    - --http=0.0.0.0:8080
    - --allow-plain-http
    - --s3=0.0.0.0:8333
    - --operations=127.0.0.1:7100
  # Passes once this machine has caught up. Wait for it before you restart the next one.
  healthcheck:
    test:
      - CMD
      - bash
      - -c
      - 'exec 3<>/dev/tcp/127.0.0.1/7100 && printf "GET /readyz?for=traffic HTTP/1.0\r\n\r\n" >&3 && grep -q "^HTTP/1.. 200" <&3'
    interval: 5s
    timeout: 5s
    start_period: 10m
  restart: unless-stopped
  # Requests in flight get 30 seconds, and a last off-site point 20.
  stop_grace_period: 60s

services:
  # Creates the cluster key at the first start. The image's user can write only to a volume on /data.
  key:
    <<: *container
    entrypoint: [sh, -c, "[ -e /data/cluster.key ] || exec hay cluster new-key /data/cluster.key"]
    volumes: ["key:/data"]
    network_mode: none

  # All published ports are plain HTTP. Any machine serves any request.
  hay1:
    <<: *machine
    command: [--advertise=hay1]
    ports: ["127.0.0.1:8081:8080", "127.0.0.1:8331:8333"]
    volumes: ["data1:/data", "key:/key:ro"]
  hay2:
    <<: *machine
    command: [--advertise=hay2]
    ports: ["127.0.0.1:8082:8080", "127.0.0.1:8332:8333"]
    volumes: ["data2:/data", "key:/key:ro"]
  hay3:
    <<: *machine
    command: [--advertise=hay3]
    ports: ["127.0.0.1:8083:8080", "127.0.0.1:8333:8333"]
    volumes: ["data3:/data", "key:/key:ro"]

volumes:
  key:
  data1:
  data2:
  data3:
