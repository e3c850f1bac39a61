/* A long-distance link between two TUN devices.
 *
 *     wan_link NAME_A NAME_B ROUND_TRIP_MS LOSS_PERCENT MBIT_PER_S QUEUE_ROUND_TRIPS COUNTERS_FILE [MTU]
 *
 * Each direction has a fixed delay, independent random loss, a rate, and a drop-tail queue. The link carries IP packets,
 * so TCP and QUIC see the same path. It keeps a `struct counters` for each direction in COUNTERS_FILE, prints `ready`
 * when the devices exist, and needs CAP_NET_ADMIN. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum { PACKETS_MAX = 1 << 16, BATCH_PACKETS_MAX = 256 };
/* Sleeping at least this long keeps the link cheap at high rates. */
static const double SLEEP_SECONDS_MIN = 2e-4;

struct path { double delay_seconds, loss, seconds_per_byte, queue_seconds; int mtu; };
struct counters { uint64_t offered, dropped_by_queue; };
struct packet { double due; int length; char *bytes; };
struct direction {
    int from, to;
    /* A ring of the packets that are queued or on their way. */
    struct packet *packets;
    unsigned head, tail;
    double busy_until;
    volatile struct counters *counters;
};

static void fail(const char *what) {
    perror(what);
    exit(2);
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static int open_tun(const char *name) {
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    strncpy(request.ifr_name, name, IFNAMSIZ - 1);
    int fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (fd < 0 || ioctl(fd, TUNSETIFF, &request) < 0) fail("/dev/net/tun");
    return fd;
}

static struct counters *map_counters(const char *file) {
    size_t bytes = 2 * sizeof(struct counters);
    int fd = open(file, O_RDWR | O_CREAT | O_TRUNC, 0644);
    if (fd < 0 || ftruncate(fd, bytes) < 0) fail(file);
    struct counters *counters = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (counters == MAP_FAILED) fail(file);
    return counters;
}

/* Reads waiting packets, and drops or queues each of them. */
static void receive(struct direction *direction, const struct path *path, double time) {
    if (direction->busy_until < time) direction->busy_until = time;
    for (int count = 0; count < BATCH_PACKETS_MAX; count++) {
        struct packet *packet = &direction->packets[direction->tail % PACKETS_MAX];
        packet->length = read(direction->from, packet->bytes, path->mtu);
        if (packet->length <= 0) return;
        direction->counters->offered++;
        if (direction->busy_until - time > path->queue_seconds || direction->tail - direction->head == PACKETS_MAX - 1) {
            direction->counters->dropped_by_queue++;
            continue;
        }
        if (drand48() < path->loss) continue;
        direction->busy_until += packet->length * path->seconds_per_byte;
        packet->due = direction->busy_until + path->delay_seconds;
        direction->tail++;
    }
}

/* Delivers the packets that are due. Returns when the next one is, or a second from now. */
static double deliver(struct direction *direction, double time) {
    for (; direction->head != direction->tail; direction->head++) {
        struct packet *packet = &direction->packets[direction->head % PACKETS_MAX];
        if (packet->due > time) return packet->due;
        /* Writing fails while the device is down, which loses the packet. */
        if (write(direction->to, packet->bytes, packet->length) < 0) continue;
    }
    return time + 1;
}

int main(int argc, char **argv) {
    if (argc != 8 && argc != 9) {
        fputs("usage: wan_link NAME_A NAME_B ROUND_TRIP_MS LOSS_PERCENT MBIT_PER_S QUEUE_ROUND_TRIPS COUNTERS_FILE [MTU]\n", stderr);
        return 2;
    }
    int a = open_tun(argv[1]);
    int b = open_tun(argv[2]);
    double round_trip_seconds = atof(argv[3]) / 1e3;
    struct path path = {
        .delay_seconds = round_trip_seconds / 2,
        .loss = atof(argv[4]) / 100,
        .seconds_per_byte = 8 / (atof(argv[5]) * 1e6),
        .queue_seconds = atof(argv[6]) * round_trip_seconds,
        .mtu = argc == 9 ? atoi(argv[8]) : 1500,
    };
    struct counters *counters = map_counters(argv[7]);
    struct direction directions[2] = {{.from = a, .to = b, .counters = counters}, {.from = b, .to = a, .counters = counters + 1}};
    for (int i = 0; i < 2; i++) {
        directions[i].packets = calloc(PACKETS_MAX, sizeof(struct packet));
        char *bytes = calloc(PACKETS_MAX, path.mtu);
        if (!directions[i].packets || !bytes) fail("calloc");
        for (size_t at = 0; at < PACKETS_MAX; at++) directions[i].packets[at].bytes = bytes + at * path.mtu;
    }
    srand48(1);
    puts("ready");
    fflush(stdout);
    for (;;) {
        double time = now();
        double next = time + 1;
        for (int i = 0; i < 2; i++) {
            receive(&directions[i], &path, time);
            double due = deliver(&directions[i], time);
            if (due < next) next = due;
        }
        double wait = next - now();
        if (wait < SLEEP_SECONDS_MIN) wait = SLEEP_SECONDS_MIN;
        struct timespec timeout = {(time_t)wait, (long)((wait - (time_t)wait) * 1e9)};
        struct pollfd devices[2] = {{a, POLLIN, 0}, {b, POLLIN, 0}};
        ppoll(devices, 2, &timeout, NULL);
    }
}
