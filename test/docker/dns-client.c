/*
 * A client of the tests of `dns:` rules, which is linked with glibc and with musl. It handles its arguments in
 * their order, and prints a line "ARGUMENT OUTCOME" for each.
 *
 * - HOST:PORT[/FAMILY] looks the name up, and connects at once.
 * - direct=NAME sends a query to the random ports of Docker's resolver, over UDP and TCP.
 * - marked=NAME sends it to port 53, with the packet mark of the queries that overlayd forwards.
 * - forge=IPV4 responds with this address to all later queries on the loopback interface.
 */
#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

#define RESOLVER "127.0.0.11"
#define RESPONSE_MS 300
enum { IP_BYTES = 20, UDP_BYTES = 8, DNS_BYTES = 12 };

static const char *reach(const char *target) {
  char host[256], port[8], family = '4';
  struct addrinfo *found, hints = {.ai_socktype = SOCK_STREAM};
  struct timeval patience = {.tv_sec = 20};
  sscanf(target, "%255[^:]:%7[0-9]/%c", host, port, &family);
  hints.ai_family = family == '6' ? AF_INET6 : AF_INET;
  int error = getaddrinfo(host, port, &hints, &found);
  if (error != 0) return error == EAI_NONAME ? "unknown" : gai_strerror(error);
  int fd = socket(found->ai_family, SOCK_STREAM, 0);
  setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience);
  error = connect(fd, found->ai_addr, found->ai_addrlen) == 0 ? 0 : errno;
  close(fd);
  return error == 0 ? "ok" : error == ECONNREFUSED ? "refused" : strerror(error);
}

/* Returns 0 if Docker's resolver has no socket in this table of /proc/net. */
static unsigned resolver_port(const char *table) {
  char line[256];
  unsigned address, port, found = 0;
  FILE *file = fopen(table, "r");
  while (found == 0 && fgets(line, sizeof line, file) != NULL)
    if (sscanf(line, " %*d: %x:%x 00000000:", &address, &port) == 2 && address == inet_addr(RESOLVER))
      found = port;
  fclose(file);
  return found;
}

/* Asks for udp.NAME or tcp.NAME, and waits briefly for a response. Returns 0 if the mark is refused. */
static int ask(int type, unsigned port, unsigned mark, const char *name) {
  unsigned char message[512] = {0, 0, 0x12, 0x34, 1, 0, 0, 1}, *end = message + 2 + DNS_BYTES;
  char labels[256];
  snprintf(labels, sizeof labels, "%s.%s", type == SOCK_DGRAM ? "udp" : "tcp", name);
  for (char *label = strtok(labels, "."); label != NULL; label = strtok(NULL, "."))
    end += sprintf((char *)end, "%c%s", (int)strlen(label), label);
  end = (unsigned char *)memcpy(end, "\0\0\1\0\1", 5) + 5;
  message[1] = end - message - 2;
  unsigned char *start = type == SOCK_DGRAM ? message + 2 : message;

  struct sockaddr_in to = {AF_INET, htons(port), {inet_addr(RESOLVER)}};
  struct pollfd socket_ = {socket(AF_INET, type | SOCK_NONBLOCK, 0), POLLOUT};
  if (mark != 0 && setsockopt(socket_.fd, SOL_SOCKET, SO_MARK, &mark, sizeof mark) != 0) return 0;
  connect(socket_.fd, (struct sockaddr *)&to, sizeof to);
  if (poll(&socket_, 1, RESPONSE_MS) == 1 && send(socket_.fd, start, end - start, MSG_NOSIGNAL) > 0) {
    socket_.events = POLLIN;
    poll(&socket_, 1, RESPONSE_MS);
  }
  close(socket_.fd);
  return 1;
}

static const char *ask_directly(const char *name) {
  unsigned udp = resolver_port("/proc/net/udp"), tcp = resolver_port("/proc/net/tcp");
  if (udp == 0 || tcp == 0) return "no resolver";
  ask(SOCK_DGRAM, udp, 0, name);
  ask(SOCK_STREAM, tcp, 0, name);
  return "sent";
}

static const char *ask_marked(const char *name) {
  return ask(SOCK_DGRAM, 53, BYPASS_MARK, name) && ask(SOCK_STREAM, 53, BYPASS_MARK, name) ? "sent" : "no mark";
}

static void swap(unsigned char *a, unsigned char *b, size_t bytes) {
  unsigned char kept[4];
  memcpy(kept, a, bytes);
  memcpy(a, b, bytes);
  memcpy(b, kept, bytes);
}

/* A raw socket gets a copy of each UDP datagram, after NAT. The kernel fills in the IP length and checksum. */
static const char *forge(const char *ip) {
  int fd = socket(AF_INET, SOCK_RAW, IPPROTO_UDP), on = 1;
  if (setsockopt(fd, IPPROTO_IP, IP_HDRINCL, &on, sizeof on) != 0) return strerror(errno);
  if (fork() != 0) return "started";
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  for (unsigned char packet[1024], *udp = packet + IP_BYTES, *dns = udp + UDP_BYTES;;) {
    ssize_t bytes = recv(fd, packet, 512, 0);
    if (bytes <= dns - packet + DNS_BYTES || packet[16] != 127 || (dns[2] & 0x80) != 0) continue;
    struct sockaddr_in to = {AF_INET};
    memcpy(&to.sin_addr, packet + 12, 4);
    swap(packet + 12, packet + 16, 4);
    swap(udp, udp + 2, 2);
    memcpy(dns + 2, "\x81\x80\0\1\0\1", 6);
    memcpy(packet + bytes, "\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4", 12);
    inet_pton(AF_INET, ip, packet + bytes + 12);
    bytes += 16;
    memcpy(udp + 4, (unsigned char[]){(bytes - IP_BYTES) >> 8, bytes - IP_BYTES, 0, 0}, 4);
    sendto(fd, packet, bytes, 0, (struct sockaddr *)&to, sizeof to);
  }
}

int main(int count, char **words) {
  for (int i = 1; i < count; i++) {
    const char *word = words[i], *value = strchr(word, '=');
    const char *outcome = value == NULL    ? reach(word)
                          : word[0] == 'd' ? ask_directly(value + 1)
                          : word[0] == 'm' ? ask_marked(value + 1)
                                           : forge(value + 1);
    printf("%s %s\n", word, outcome);
    fflush(stdout);
  }
}
