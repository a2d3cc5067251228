/* A TCP proxy on 127.0.0.1 that delays both directions by a fraction of a millisecond, which `distance.py` cannot time.
 *
 *   zone_distance ONE_WAY_MICROSECONDS PORT:TARGET_PORT...
 *
 * It prints "ready" once it listens. Each direction of a connection has a thread, so a frozen server delays no other one.
 */
#include "measure.h"

#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/prctl.h>
#include <sys/socket.h>

enum { READ_BYTES = 256 << 10, NS_PER_S = 1000000000 };

struct chunk {
    struct chunk *next;
    int64_t due_ns;
    size_t size;
    char data[];
};

struct connection {
    int sockets[2];
    atomic_int started, ended; /* of its two threads */
};

struct route {
    int listener, target_port;
};

static int64_t delay_ns;

static struct sockaddr_in loopback(int port) {
    return (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
}

static void *allocate(size_t size) {
    void *memory = calloc(1, size);
    if (!memory) die("calloc");
    return memory;
}

static void start(void *(*work)(void *), void *argument) {
    pthread_t thread;
    if (pthread_create(&thread, NULL, work, argument) || pthread_detach(thread)) die("pthread_create");
}

static void *carry(void *argument) {
    struct connection *connection = argument;
    int side = connection->started++, from = connection->sockets[side], to = connection->sockets[!side];
    char *buffer = allocate(READ_BYTES);
    struct chunk *first = NULL, *last = NULL;
    while (from >= 0 || first) {
        int64_t left_ns = first ? first->due_ns - now_ns() : 0;
        if (first && left_ns <= 0) {
            struct chunk *due = first;
            first = due->next;
            if (send(to, due->data, due->size, MSG_NOSIGNAL) < 0) from = -1;
            free(due);
            continue;
        }
        struct pollfd readable = {.fd = from, .events = POLLIN};
        struct timespec timeout = {left_ns / NS_PER_S, left_ns % NS_PER_S};
        if (ppoll(&readable, 1, first ? &timeout : NULL, NULL) <= 0) continue;
        ssize_t size = read(from, buffer, READ_BYTES);
        if (size <= 0) {
            from = -1;
            continue;
        }
        struct chunk *chunk = allocate(sizeof *chunk + (size_t)size);
        chunk->due_ns = now_ns() + delay_ns;
        chunk->size = (size_t)size;
        memcpy(chunk->data, buffer, chunk->size);
        *(first ? &last->next : &first) = chunk;
        last = chunk;
    }
    free(buffer);
    shutdown(to, SHUT_RDWR); /* which also ends the other thread */
    if (connection->ended++) close(connection->sockets[0]), close(connection->sockets[1]), free(connection);
    return NULL;
}

static void *serve(void *argument) {
    struct route *route = argument;
    struct sockaddr_in target = loopback(route->target_port);
    for (int on = 1;;) {
        int caller = accept(route->listener, NULL, NULL), server = socket(AF_INET, SOCK_STREAM, 0);
        if (caller < 0 || server < 0) die("accept");
        if (connect(server, (struct sockaddr *)&target, sizeof target)) {
            close(caller), close(server);
            continue;
        }
        struct connection *connection = allocate(sizeof *connection);
        connection->sockets[0] = caller, connection->sockets[1] = server;
        for (int side = 0; side < 2; side++) setsockopt(connection->sockets[side], IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
        start(carry, connection), start(carry, connection);
    }
    return NULL;
}

int main(int argc, char **argv) {
    if (argc < 3) return fputs("usage: zone_distance ONE_WAY_MICROSECONDS PORT:TARGET_PORT...\n", stderr), 2;
    delay_ns = 1000 * atoll(argv[1]);
    prctl(PR_SET_TIMERSLACK, 1000); /* the default would add 50 us to each wait */
    for (int i = 2, on = 1, port; i < argc; i++) {
        struct route *route = allocate(sizeof *route);
        if (sscanf(argv[i], "%d:%d", &port, &route->target_port) != 2) die(argv[i]);
        struct sockaddr_in address = loopback(port);
        route->listener = socket(AF_INET, SOCK_STREAM, 0);
        setsockopt(route->listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
        if (bind(route->listener, (struct sockaddr *)&address, sizeof address) || listen(route->listener, 128)) die(argv[i]);
        start(serve, route);
    }
    puts("ready");
    fflush(stdout);
    for (;;) pause();
}
