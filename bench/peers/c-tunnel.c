/*
 * VXLAN between two hosts in plain C: the system calls and offloads of overlayd, no tables, one peer, IPv4. It shows what this way
 * can reach at most. Frames of TCP are cut and joined as overlayd does it, with their checksums.
 *
 *   c-tunnel TAP LOCAL-IP REMOTE-IP
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <linux/virtio_net.h>
#include <net/if.h>
#include <netinet/ip.h>
#include <netinet/tcp.h>
#include <netinet/udp.h>
#include <poll.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

#ifndef UDP_GRO
#define UDP_GRO 104
#endif

enum { PORT = 4789, ETHERNET = 14, VXLAN = 8, BATCH = 64, RUNS = 4, SEGMENTS = 64, DATAGRAMS = 65507, ARENA = 4 << 20 };
typedef struct virtio_net_hdr_v1 Vnet;
typedef union {
  char bytes[CMSG_SPACE(sizeof(int))];
  struct cmsghdr align;
} Control;

static int tap, in, out;
static struct sockaddr_in peer;
static unsigned char arena[ARENA], slot[1 << 17], received[RUNS][1 << 16];
static struct mmsghdr sends[BATCH * 4];
static struct iovec parts[BATCH * 4];
static Control segmented[BATCH * 4];
static int messages;
static size_t used;

static void die(const char *what) {
  perror(what);
  exit(1);
}

static uint64_t sum(uint64_t total, const unsigned char *at, size_t bytes) {
  uint32_t word;
  for (; bytes >= 4; at += 4, bytes -= 4) {
    memcpy(&word, at, 4);
    total += word;
  }
  word = 0;
  memcpy(&word, at, bytes);
  return total + word;
}

static uint16_t fold(uint64_t total) {
  while (total >> 16) total = (total & 0xffff) + (total >> 16);
  return total;
}

static uint64_t pseudo(const struct iphdr *ip, int bytes) {
  return sum(htons(IPPROTO_TCP) + (uint64_t)htons(bytes), (const unsigned char *)&ip->saddr, 8);
}

static void finish_ip(struct iphdr *ip, int bytes) {
  ip->tot_len = htons(bytes);
  ip->check = 0;
  ip->check = ~fold(sum(0, (unsigned char *)ip, ip->ihl * 4));
}

/* Sends the bytes of the arena from `start` on, as datagrams of `size` bytes. */
static void post(size_t start, int size) {
  struct msghdr *message = &sends[messages].msg_hdr;
  parts[messages] = (struct iovec){arena + start, used - start};
  *message = (struct msghdr){&peer, sizeof peer, &parts[messages], 1, NULL, 0, 0};
  if (used - start > (size_t)size) {
    message->msg_control = segmented[messages].bytes;
    message->msg_controllen = CMSG_SPACE(sizeof(uint16_t));
    struct cmsghdr *control = CMSG_FIRSTHDR(message);
    *control = (struct cmsghdr){CMSG_LEN(sizeof(uint16_t)), IPPROTO_UDP, UDP_SEGMENT};
    *(uint16_t *)CMSG_DATA(control) = size;
  }
  messages++;
}

static void encapsulate(const unsigned char *frame, int bytes) {
  static const unsigned char header[VXLAN] = {8, 0, 0, 0, 0, 16, 0, 0};
  memcpy(arena + used, header, VXLAN);
  memcpy(arena + used + VXLAN, frame, bytes);
  used += VXLAN + bytes;
}

static void take(const Vnet *vnet, unsigned char *frame, int bytes) {
  size_t start = used;
  if (vnet->gso_type == VIRTIO_NET_HDR_GSO_NONE) {
    if (vnet->flags & VIRTIO_NET_HDR_F_NEEDS_CSUM) {
      uint16_t check = ~fold(sum(0, frame + vnet->csum_start, bytes - vnet->csum_start));
      memcpy(frame + vnet->csum_start + vnet->csum_offset, &check, 2);
    }
    encapsulate(frame, bytes);
    return post(start, used - start);
  }
  const struct iphdr *ip = (struct iphdr *)(frame + ETHERNET);
  const struct tcphdr *tcp = (struct tcphdr *)((char *)ip + ip->ihl * 4);
  int head = ETHERNET + ip->ihl * 4 + tcp->doff * 4, full = VXLAN + head + vnet->gso_size;
  for (int at = head, number = 0; at < bytes; at += vnet->gso_size, number++) {
    int text = bytes - at < vnet->gso_size ? bytes - at : vnet->gso_size;
    if (used - start + full > DATAGRAMS || (used - start) / full == SEGMENTS) {
      post(start, full);
      start = used;
    }
    struct iphdr *own = (struct iphdr *)(arena + used + VXLAN + ETHERNET);
    struct tcphdr *segment = (struct tcphdr *)((char *)own + ip->ihl * 4);
    encapsulate(frame, head);
    memcpy(arena + used, frame + at, text);
    used += text;
    own->id = htons(ntohs(ip->id) + number);
    finish_ip(own, head - ETHERNET + text);
    segment->seq = htonl(ntohl(tcp->seq) + at - head);
    if (at + text < bytes) segment->fin = segment->psh = 0;
    segment->check = 0;
    int length = tcp->doff * 4 + text;
    segment->check = ~fold(sum(pseudo(own, length), (unsigned char *)segment, length));
  }
  post(start, full);
}

/* The frame that is being joined: it lies in the receive buffer, and what follows is moved up to its end. */
static struct {
  unsigned char *frame;
  struct iphdr *ip;
  struct tcphdr *tcp;
  int head, bytes, size, segments;
} run;

static void deliver(void) {
  if (!run.frame) return;
  Vnet vnet = {.flags = VIRTIO_NET_HDR_F_DATA_VALID};
  if (run.segments > 1) {
    int length = run.bytes - ETHERNET - run.ip->ihl * 4;
    finish_ip(run.ip, run.bytes - ETHERNET);
    run.tcp->check = fold(pseudo(run.ip, length));
    vnet = (Vnet){.flags = VIRTIO_NET_HDR_F_NEEDS_CSUM,
                  .gso_type = VIRTIO_NET_HDR_GSO_TCPV4,
                  .hdr_len = run.head,
                  .gso_size = run.size,
                  .csum_start = run.bytes - length,
                  .csum_offset = offsetof(struct tcphdr, check)};
  }
  struct iovec both[2] = {{&vnet, sizeof vnet}, {run.frame, run.bytes}};
  if (writev(tap, both, 2) < 0) { /* a full queue drops, as any wire does */
  }
  run.frame = NULL;
}

static void join(unsigned char *frame, int bytes) {
  struct iphdr *ip = (struct iphdr *)(frame + ETHERNET);
  int is_tcp = bytes > 54 && frame[12] == 8 && frame[13] == 0 && ip->protocol == IPPROTO_TCP;
  if (!is_tcp) {
    deliver();
    run.frame = frame, run.bytes = bytes, run.segments = 1;
    return deliver();
  }
  struct tcphdr *tcp = (struct tcphdr *)((char *)ip + ip->ihl * 4);
  int head = ETHERNET + ip->ihl * 4 + tcp->doff * 4, length = ntohs(ip->tot_len) - ip->ihl * 4;
  int text = length - tcp->doff * 4;
  if (fold(sum(pseudo(ip, length), (unsigned char *)tcp, length)) != 0xffff) return;
  if (run.frame && head == run.head && text > 0 && text <= run.size && run.bytes + text < 65536 &&
      !memcmp(&ip->saddr, &run.ip->saddr, 8) && !memcmp(tcp, run.tcp, 4) &&
      ntohl(tcp->seq) == ntohl(run.tcp->seq) + run.bytes - run.head) {
    run.tcp->psh |= tcp->psh, run.tcp->fin |= tcp->fin;
    memmove(run.frame + run.bytes, frame + head, text); /* over this segment's head */
    run.bytes += text, run.segments++;
    if (text < run.size) deliver();
    return;
  }
  deliver();
  run.frame = frame, run.ip = ip, run.tcp = tcp;
  run.head = head, run.bytes = head + text, run.size = text, run.segments = 1;
  if (text == 0) deliver();
}

static int receive(void) {
  static struct mmsghdr table[RUNS];
  static struct iovec buffers[RUNS];
  static Control sizes[RUNS];
  for (int i = 0; i < RUNS; i++) {
    buffers[i] = (struct iovec){received[i], sizeof received[i]};
    table[i].msg_hdr = (struct msghdr){NULL, 0, &buffers[i], 1, sizes[i].bytes, sizeof sizes[i].bytes, 0};
  }
  int count = recvmmsg(in, table, RUNS, MSG_DONTWAIT, NULL);
  for (int i = 0; i < count; i++) {
    int bytes = table[i].msg_len, size = bytes;
    struct cmsghdr *control = CMSG_FIRSTHDR(&table[i].msg_hdr);
    if (control && control->cmsg_type == UDP_GRO) size = *(int *)CMSG_DATA(control);
    for (int at = 0; at + VXLAN + ETHERNET < bytes; at += size)
      join(received[i] + at + VXLAN, (bytes - at < size ? bytes - at : size) - VXLAN);
    deliver();
  }
  return count > 0;
}

static int pull(void) {
  int frames = 0;
  for (int bytes; frames < BATCH && (bytes = read(tap, slot, sizeof slot)) > (int)sizeof(Vnet); frames++) {
    take((Vnet *)slot, slot + sizeof(Vnet), bytes - sizeof(Vnet));
    if (used > ARENA - (1 << 17)) break;
  }
  for (int done = 0, sent; done < messages; done += sent > 0 ? sent : 1) sent = sendmmsg(out, sends + done, messages - done, 0);
  messages = 0, used = 0;
  return frames > 0;
}

static int udp_socket(const char *ip, int port) {
  int fd = socket(AF_INET, SOCK_DGRAM, 0), bytes = 8 << 20;
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = inet_addr(ip)};
  if (bind(fd, (struct sockaddr *)&address, sizeof address)) die("bind");
  setsockopt(fd, SOL_SOCKET, SO_SNDBUFFORCE, &bytes, sizeof bytes);
  setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, &bytes, sizeof bytes);
  return fd;
}

int main(int count, char **words) {
  if (count != 4) return fprintf(stderr, "c-tunnel TAP LOCAL-IP REMOTE-IP\n"), 2;
  struct ifreq request = {.ifr_flags = IFF_TAP | IFF_NO_PI | IFF_VNET_HDR};
  int header = sizeof(Vnet), on = 1;
  strncpy(request.ifr_name, words[1], IFNAMSIZ - 1);
  tap = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
  if (ioctl(tap, TUNSETIFF, &request) || ioctl(tap, TUNSETVNETHDRSZ, &header)) die("TAP");
  if (ioctl(tap, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)) die("offloads");
  in = udp_socket(words[2], PORT);
  out = udp_socket(words[2], 0);
  if (setsockopt(in, IPPROTO_UDP, UDP_GRO, &on, sizeof on)) die("UDP_GRO");
  peer = (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(PORT), .sin_addr.s_addr = inet_addr(words[3])};
  struct pollfd both[2] = {{tap, POLLIN, 0}, {in, POLLIN, 0}};
  for (;;)
    if (!(pull() | receive())) poll(both, 2, -1);
}
