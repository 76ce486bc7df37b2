# One service, three replicas on two hosts that run overlayd. The same file on both:
#
#   docker compose -f services.yaml up -d --scale web=2     # host a
#   docker compose -f services.yaml up -d                   # host b
#   curl http://HOST:8080                                   # any host: one of the three answers
#
# Containers of the network reach them all by http://web/.
services:
  web:
    image: busybox
    command: sh -c 'mkdir -p /www && hostname >/www/index.html && exec httpd -f -p 80 -h /www'
    networks: [front]
    ports: ['8080:80']
    # The replicas have the same container names on both hosts. Without this label, the second host refuses them.
    labels: [overlayd.service=web]
    healthcheck:
      test: [CMD, wget, -qO-, 'http://127.0.0.1/']
      interval: 2s

networks:
  front:
    name: front
    driver: overlayd
    # Published ports answer on every host, and replicas share them.
    driver_opts: { mesh: '' }
    ipam:
      driver: overlayd
      config:
        - subnet: 10.61.0.0/16
