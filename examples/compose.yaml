# Two services on two hosts that run overlayd. The same file on both:
#
#   docker compose up -d db                    # host a
#   docker compose up -d --scale web=2 web     # host b
#   curl http://HOST-B:8080                    # the line that web has fetched from db
#
# Names, aliases, ports and health checks work as on a bridge network.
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
    # One host port for each replica on a host.
    ports: ['8080-8081:80']
    healthcheck: *answers

networks:
  shop:
    # Without this line, Compose adds the project's name, which is that of the directory. Hosts with
    # different directories would then use different networks.
    name: shop
    driver: overlayd
    ipam:
      driver: overlayd
      config:
        - subnet: 10.60.0.0/16
