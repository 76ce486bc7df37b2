# One Traefik and one Prometheus for the containers of all hosts, as in docs/guides/proxy.md.
# Replace app.example.org by a name that leads to host a, and copy this directory to both hosts:
#
#   overlayd networks create web --opt discovery    # once
#   docker compose up -d                            # host a
#   docker compose up -d app                        # host b
services:
  traefik:
    image: traefik:v3.7
    restart: unless-stopped
    command:
      - --providers.docker.endpoint=unix:///view/docker.sock
      - --providers.docker.exposedbydefault=false
      - --entrypoints.https.address=:443
      - --entrypoints.https.http.tls.certresolver=letsencrypt
      - --certificatesresolvers.letsencrypt.acme.tlschallenge=true
      - --certificatesresolvers.letsencrypt.acme.storage=/acme/acme.json
    ports: ['443:443']
    volumes: ['/run/overlayd/discovery/web:/view:ro', 'acme:/acme']

  prometheus:
    image: prom/prometheus
    restart: unless-stopped
    ports: ['127.0.0.1:9090:9090']
    volumes: ['/run/overlayd/discovery/web:/view:ro', './prometheus.yml:/etc/prometheus/prometheus.yml:ro']

  app:
    image: busybox
    restart: unless-stopped
    command: >
      sh -c 'mkdir -p /www; echo "Hello from $$HOSTNAME" >/www/index.html; echo "app_ready 1" >/www/metrics.txt;
      trap "sleep 15" TERM; httpd -f -p 8000 -h /www & wait'
    stop_grace_period: 20s
    expose: ['8000']
    healthcheck: { test: [CMD, wget, -qO-, 'http://127.0.0.1:8000/'], interval: 5s }
    labels:
      - overlayd.service=app
      - traefik.enable=true
      - traefik.http.routers.app.rule=Host(`app.example.org`)
      - traefik.http.services.app.loadbalancer.server.port=8000
      - prometheus.scrape=true

networks:
  default: { name: web, external: true }
volumes:
  acme: {}
