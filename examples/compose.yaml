# Two services on two hosts that run overlayd. The same file on both:
#
#   docker compose up -d db                    # host a
#   docker compose up -d --scale web=2 web     # host b
#   curl http://HOST-B:8080                    # what web got from db
#
# Names, aliases, ports and health checks are those of any bridge network.
services:
  db:
    image: busybox
    command: sh -c 'mkdir -p /www && echo "in stock" >/www/index.html && exec httpd -f -p 80 -h /www'
    networks:
      shop:
        aliases: [store]
    healthcheck: &answers
      test: [CMD, wget, -qO-, 'http://127.0.0.1/']
      interval: 2s

  web:
    image: busybox
    command: sh -c 'mkdir -p /www && until wget -qO /www/index.html http://store/; do sleep 1; done; exec httpd -f -p 80 -h /www'
    networks: [shop]
    # As many as there are containers on one host.
    ports: ['8080-8081:80']
    healthcheck: *answers

networks:
  shop:
    # Without a name Compose puts the project's before it, and the network would be another one where the folder is named otherwise.
    name: shop
    driver: overlayd
    ipam:
      driver: overlayd
      config:
        - subnet: 10.60.0.0/16
