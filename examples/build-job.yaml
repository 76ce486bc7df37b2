# A build job that reaches its Git server and its package mirror, and nothing else. It needs one host that
# runs overlayd. docs/guides/outbound.md explains it.
#
#   overlayd networks create ci --allow-out 'dns:git.example.com:443, dns:mirror.example.org:443'
#   docker compose -f build-job.yaml run --rm build
services:
  build:
    # This image has git and curl. Use your own image, command and names.
    image: buildpack-deps:scm
    command:
      - sh
      - -exc
      - |
        git clone https://git.example.com/app.git
        curl -fsSO https://mirror.example.org/library.tar.gz
    # The job needs no raw sockets, with which it could forge packets.
    cap_drop: [NET_RAW]

networks:
  default:
    name: ci
    external: true
