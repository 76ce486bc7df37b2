# A Traefik on each host and one Prometheus, for the containers of all hosts, as in docs/guides/proxy.md.
# Replace app.example.org by a name that leads to both hosts, and put your DNS provider into the file .env:
#
#   overlayd deploy
#   overlayd services publish traefik 443:443    # once
name: proxy

services:
  traefik:
    x-hosts: [a, b]
    image: traefik:v3.7
    restart: unless-stopped
    command:
      - --providers.docker.endpoint=unix:///view/docker.sock
      - --providers.docker.exposedbydefault=false
      - --entrypoints.https.address=:443
      - --entrypoints.https.http.tls.certresolver=letsencrypt
      - --certificatesresolvers.letsencrypt.acme.dnschallenge.provider=${DNS_PROVIDER}
      - --certificatesresolvers.letsencrypt.acme.storage=/acme/acme.json
      - --ping
    env_file: .env
    volumes: ['/run/overlayd/discovery/web:/view:ro', 'acme:/acme']
    healthcheck: { test: [CMD, traefik, healthcheck, --ping], interval: 5s }
    labels: [overlayd.prefer=same-host]

  prometheus:
    x-hosts: [a]
    image: prom/prometheus
    restart: unless-stopped
    ports: ['127.0.0.1:9090:9090']
    volumes: ['/run/overlayd/discovery/web:/view:ro', './prometheus.yml:/etc/prometheus/prometheus.yml:ro']

  app:
    x-hosts: [a, b]
    image: busybox
    restart: unless-stopped
    init: true
    command: >
      sh -c 'mkdir -p /www; echo "Hello from $$HOSTNAME" >/www/index.html;
      echo "app_ready 1" >/www/metrics.txt; exec httpd -f -p 8000 -h /www'
    expose: ['8000']
    healthcheck: { test: [CMD, wget, -qO-, 'http://127.0.0.1:8000/'], interval: 5s }
    labels:
      - traefik.enable=true
      - traefik.http.routers.app.rule=Host(`app.example.org`)
      - traefik.http.services.app.loadbalancer.server.port=8000
      - prometheus.scrape=true

networks:
  default: { name: web, driver_opts: { discovery: 'true' } }
volumes:
  acme: {}
