/* Sends many small batches per request, as keyed producers do, and reads all partitions, at almost no cost to the client.
 *
 *   small_batches HOST PORT TOPIC key=value...      The topic must exist. `OPTIONS` below lists the keys.
 *
 * Each producer and each reader has a thread and a connection. Producers are idempotent and keep five requests in flight
 * (Produce v9, acks=all). Readers use the limits of Java's consumer, and a fetch session if the broker offers one (Fetch v12).
 *
 * A run has a warm-up, a measured window, and a drain in which the producers have stopped and the readers catch up. The
 * program prints one JSON object. It exits with status 1 and prints no figures after an error code, a gap in offsets or
 * sequences, a wrong CRC, or end offsets that differ from what was acknowledged. Readers that stay behind are not an error.
 */
#include "measure.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <sys/socket.h>

static long partitions = 100, producers = 4, batches_per_request = 25, records_per_batch = 1, value_bytes = 1024;
static long rate, request_limit, reader_count, backlog, read_rate, period_ms, wait_ms = 500;
static long warm_ms, window_ms = 5000, drain_ms = 2000, broker_pid, tls_port, schema_id;

static const struct {
    const char *key;
    long *value, least;
    const char *help;
} OPTIONS[] = {
    {"partitions", &partitions, 1, "partitions of the topic"},
    {"producers", &producers, 0, "producers"},
    {"batches", &batches_per_request, 1, "batches per request, each for another partition"},
    {"records", &records_per_batch, 1, "records per batch; each has its own key, so the topic may be compacted"},
    {"size", &value_bytes, 0, "bytes of a value"},
    {"schema.id", &schema_id, 0, "values of at least 5 bytes start with this id of a schema registry; 0 is none"},
    {"rate", &rate, 0, "batches per second of all producers; 0 is as fast as they are acknowledged"},
    {"requests", &request_limit, 0, "requests per producer; the window ends when they are acknowledged; 0 is no limit"},
    {"readers", &reader_count, 0, "readers; each reads all partitions"},
    {"backlog", &backlog, 0, "readers start this many records before the end of each partition"},
    {"read.rate", &read_rate, 0, "records per second of each reader; 0 is as fast as they arrive"},
    {"period.ms", &period_ms, 0, "a reader fetches at most this often"},
    {"wait.ms", &wait_ms, 0, "longest wait of a fetch"},
    {"warm.ms", &warm_ms, 0, "duration of the warm-up"},
    {"window.ms", &window_ms, 0, "duration of the measured window"},
    {"drain.ms", &drain_ms, 0, "longest time for the readers to reach the end afterwards"},
    {"pid", &broker_pid, 0, "process whose CPU time is reported as the broker's"},
    {"tls.port", &tls_port, 0, "connect to this port instead, with TLS; the certificate is not verified"},
};

enum { PRODUCE = 0, FETCH = 1, LIST_OFFSETS = 2, INIT_PRODUCER_ID = 22 };
enum { IN_FLIGHT = 5, KEY_BYTES = 8, FETCH_BYTES = 50 << 20, PARTITION_FETCH_BYTES = 1 << 20, TIMEOUT_S = 60 };
/* Positions of the fields of a record batch. */
enum { LENGTH_AT = 8, CRC_AT = 17, ATTRIBUTES_AT = 21, LAST_DELTA_AT = 23, TIMESTAMPS_AT = 27, PRODUCER_AT = 43,
       SEQUENCE_AT = 53, RECORDS_AT = 61 };
static const int64_t MS = 1000000, SECOND = 1000000000;

static struct sockaddr_in broker = {.sin_family = AF_INET};
static SSL_CTX *tls_context;
static const char *topic;
static int64_t *initial_ends;
static pthread_barrier_t all_connected;
static atomic_bool is_measuring, is_stopping;
static atomic_long acked_batches, fetches, producers_done;
static struct samples ack_latencies;
static pthread_mutex_t latencies_lock = PTHREAD_MUTEX_INITIALIZER;

__attribute__((format(printf, 1, 2), noreturn)) static void fail(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    vfprintf(stderr, format, arguments);
    fputc('\n', stderr);
    _exit(1);
}

static void *allocate(size_t count, size_t size) {
    void *memory = calloc(count + 1, size);
    if (!memory) die("calloc");
    return memory;
}

static struct timespec timespec_of(int64_t ns) { return (struct timespec){ns / SECOND, ns % SECOND}; }

static void sleep_until(int64_t ns) {
    struct timespec until = timespec_of(ns);
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, NULL) == EINTR) continue;
}

/* ---- CRC-32C ---- */

#ifdef __x86_64__
#define CRC_TARGET "sse4.2"
#define crc_word __builtin_ia32_crc32di
#define crc_byte __builtin_ia32_crc32qi
#else
#define CRC_TARGET "+crc"
#define crc_word __builtin_aarch64_crc32cx
#define crc_byte __builtin_aarch64_crc32cb
#endif

__attribute__((target(CRC_TARGET))) static uint32_t batch_crc(const uint8_t *batch, size_t bytes) {
    uint32_t crc = UINT32_MAX;
    size_t at = ATTRIBUTES_AT;
    for (uint64_t word; at + sizeof word <= bytes; at += sizeof word) {
        memcpy(&word, batch + at, sizeof word);
        crc = (uint32_t)crc_word(crc, word);
    }
    for (; at < bytes; at++) crc = crc_byte(crc, batch[at]);
    return ~crc;
}

/* ---- Encoding and decoding ---- */

/* A buffer with a position. Writing grows it; reading past `end` fails the run. */
struct buffer {
    uint8_t *bytes;
    size_t at, end, capacity;
};

static void store(uint8_t *target, int64_t value, int width) {
    for (int i = 0; i < width; i++) target[i] = (uint8_t)(value >> (8 * (width - 1 - i)));
}

static int64_t load(const uint8_t *source, int width) {
    int64_t value = (int8_t)source[0];
    for (int i = 1; i < width; i++) value = value * 256 + source[i];
    return value;
}

static uint8_t *extend(struct buffer *b, size_t count) {
    if (b->at + count > b->capacity) {
        b->capacity = 2 * (b->at + count);
        if (!(b->bytes = realloc(b->bytes, b->capacity))) die("realloc");
    }
    b->at += count;
    return b->bytes + b->at - count;
}

static void write_int(struct buffer *b, int64_t value, int width) { store(extend(b, (size_t)width), value, width); }
static void write_bytes(struct buffer *b, const void *source, size_t count) { memcpy(extend(b, count), source, count); }
static void write_no_tags(struct buffer *b) { write_int(b, 0, 1); }

static void write_varint(struct buffer *b, uint64_t value) {
    for (; value >= 0x80; value >>= 7) write_int(b, (int64_t)(value & 0x7f) | 0x80, 1);
    write_int(b, (int64_t)value, 1);
}

/* The length of a compact array, string or byte field; -1 is null. */
static void write_length(struct buffer *b, long length) { write_varint(b, (uint64_t)(length + 1)); }

/* Starts an array of one topic with `count` partitions. */
static void write_topic(struct buffer *b, long count) {
    write_length(b, 1);
    write_length(b, (long)strlen(topic));
    write_bytes(b, topic, strlen(topic));
    write_length(b, count);
}

static const uint8_t *skip(struct buffer *b, size_t count) {
    if (count > b->end - b->at) fail("a response is shorter than its fields");
    b->at += count;
    return b->bytes + b->at - count;
}

static int64_t read_int(struct buffer *b, int width) { return load(skip(b, (size_t)width), width); }

static size_t read_varint(struct buffer *b) {
    size_t value = 0;
    for (int shift = 0; shift < 35; shift += 7) {
        uint8_t byte = *skip(b, 1);
        value |= (size_t)(byte & 0x7f) << shift;
        if (byte < 0x80) return value;
    }
    fail("a varint is too long");
}

/* The length of a compact field; null counts as empty. */
static size_t read_length(struct buffer *b) {
    size_t value = read_varint(b);
    return value ? value - 1 : 0;
}

static void skip_tags(struct buffer *b) {
    for (size_t left = read_varint(b); left; left--) {
        read_varint(b);
        skip(b, read_varint(b));
    }
}

/* Reads the start of an array of at most one topic; returns the number of its partitions. */
static size_t read_topic(struct buffer *b) {
    size_t topics = read_length(b);
    if (topics > 1) fail("a response names %zu topics", topics);
    if (!topics) return 0;
    skip(b, read_length(b));
    return read_length(b);
}

static long read_partition(struct buffer *b) {
    long partition = read_int(b, 4);
    if (partition < 0 || partition >= partitions) fail("a response names partition %ld", partition);
    return partition;
}

/* ---- Connections ---- */

struct connection {
    int socket;
    SSL *tls;            /* NULL for plaintext */
    long sent, received; /* requests and responses so far; they are also the correlation ids */
    struct buffer request, response;
};

static struct connection open_connection(void) {
    int on = 1, fd = socket(AF_INET, SOCK_STREAM, 0);
    struct timeval timeout = {.tv_sec = TIMEOUT_S};
    if (fd < 0 || connect(fd, (struct sockaddr *)&broker, sizeof broker)) die("connect");
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
    SSL *tls = tls_port ? SSL_new(tls_context) : NULL;
    if (tls_port && (!tls || !SSL_set_fd(tls, fd) || SSL_connect(tls) != 1)) fail("the TLS handshake fails");
    return (struct connection){.socket = fd, .tls = tls};
}

/* Writes a request header of version 2. `send_request` fills in the size and the correlation id. */
static struct buffer *start_request(struct connection *c, int api_key, int version) {
    struct buffer *b = &c->request;
    b->at = 0;
    extend(b, 4);
    write_int(b, api_key, 2);
    write_int(b, version, 2);
    extend(b, 4);
    write_int(b, 5, 2);
    write_bytes(b, "bench", 5);
    write_no_tags(b);
    return b;
}

static void send_request(struct connection *c) {
    struct buffer *b = &c->request;
    store(b->bytes, (int64_t)b->at - 4, 4);
    store(b->bytes + 8, c->sent++, 4);
    for (size_t done = 0; done < b->at;) {
        ssize_t count = c->tls ? SSL_write(c->tls, b->bytes + done, (int)(b->at - done))
                               : send(c->socket, b->bytes + done, b->at - done, 0);
        if (count <= 0) fail("cannot send a request: %s", strerror(errno));
        done += (size_t)count;
    }
}

static void receive_exactly(struct connection *c, size_t bytes) {
    struct buffer *b = &c->response;
    b->at = 0;
    extend(b, bytes);
    for (size_t done = 0; done < bytes;) {
        ssize_t count = c->tls ? SSL_read(c->tls, b->bytes + done, (int)(bytes - done))
                               : recv(c->socket, b->bytes + done, bytes - done, MSG_WAITALL);
        if (count <= 0) fail("no response: %s", count ? strerror(errno) : "the broker closed the connection");
        done += (size_t)count;
    }
    b->at = 0;
    b->end = bytes;
}

/* Returns the next response, positioned after its header. */
static struct buffer *receive_response(struct connection *c) {
    struct buffer *b = &c->response;
    receive_exactly(c, 4);
    long size = read_int(b, 4);
    if (size < 0 || size > 2 * FETCH_BYTES) fail("a response has %ld bytes", size);
    receive_exactly(c, (size_t)size);
    if (read_int(b, 4) != c->received++) fail("response %ld has the wrong correlation id", c->received - 1);
    skip_tags(b);
    return b;
}

/* Waits before another attempt at a request that a broker may refuse for a while after its start. */
static void pause_before_retry(int64_t first_attempt_ns, const char *api, long error) {
    if (now_ns() - first_attempt_ns > TIMEOUT_S * SECOND) fail("%s fails with error %ld", api, error);
    sleep_until(now_ns() + 20 * MS);
}

/* Fills `ends` with the end offset of each partition and returns their sum. */
static int64_t list_end_offsets(struct connection *c, int64_t *ends) {
    for (int64_t first_attempt_ns = now_ns();;) {
        struct buffer *b = start_request(c, LIST_OFFSETS, 6);
        write_int(b, -1, 4); /* replica id */
        write_int(b, 0, 1);  /* isolation level */
        write_topic(b, partitions);
        for (long partition = 0; partition < partitions; partition++) {
            write_int(b, partition, 4);
            write_int(b, -1, 4); /* current leader epoch */
            write_int(b, -1, 8); /* the latest offset */
            write_no_tags(b);
        }
        write_no_tags(b);
        write_no_tags(b);
        send_request(c);
        b = receive_response(c);
        skip(b, 4); /* throttle time */
        int64_t sum = 0, last_error = 0;
        for (size_t left = read_topic(b); left; left--) {
            long partition = read_partition(b), error = read_int(b, 2);
            if (error) last_error = error;
            skip(b, 8); /* timestamp */
            sum += ends[partition] = read_int(b, 8);
            skip(b, 4); /* leader epoch */
            skip_tags(b);
        }
        if (!last_error) return sum;
        pause_before_retry(first_attempt_ns, "ListOffsets", last_error);
    }
}

/* ---- Producers ---- */

struct producer {
    pthread_t thread;
    long number, next_partition;
    struct connection connection;
    size_t batch_bytes;
    size_t *partition_at, *batch_at; /* positions in the request, per batch */
    size_t *key_at;                  /* positions in a batch, per record */
    int64_t *sequences, *acked_ends; /* per partition */
    int64_t next_key, sent_ns[IN_FLIGHT];
};

static int64_t init_producer_id(struct connection *c) {
    for (int64_t first_attempt_ns = now_ns();;) {
        struct buffer *b = start_request(c, INIT_PRODUCER_ID, 2);
        write_length(b, -1);    /* transactional id */
        write_int(b, 60000, 4); /* transaction timeout */
        write_no_tags(b);
        send_request(c);
        b = receive_response(c);
        skip(b, 4); /* throttle time */
        long error = read_int(b, 2);
        if (!error) return read_int(b, 8);
        pause_before_retry(first_attempt_ns, "InitProducerId", error);
    }
}

/* Builds a batch that lacks its timestamps, sequence, keys and CRC. Signed varints are doubled (zigzag encoding). */
static struct buffer build_batch(struct producer *p, int64_t producer_id) {
    struct buffer batch = {0}, record = {0};
    memset(extend(&batch, RECORDS_AT), 0, RECORDS_AT);
    for (long delta = 0; delta < records_per_batch; delta++) {
        record.at = 0;
        write_int(&record, 0, 2); /* attributes and timestamp delta */
        write_varint(&record, 2 * (uint64_t)delta);
        write_varint(&record, 2 * KEY_BYTES);
        size_t key_at = record.at;
        write_int(&record, 0, KEY_BYTES);
        write_varint(&record, 2 * (uint64_t)value_bytes);
        for (long i = 0; i < value_bytes; i++) write_int(&record, (int64_t)number_hash(batch.at + (size_t)i), 1);
        if (schema_id && value_bytes >= 5) store(record.bytes + record.at - value_bytes, schema_id, 5);
        write_varint(&record, 0); /* headers */
        write_varint(&batch, 2 * record.at);
        p->key_at[delta] = batch.at + key_at;
        write_bytes(&batch, record.bytes, record.at);
    }
    free(record.bytes);
    store(batch.bytes + LENGTH_AT, (int64_t)batch.at - LENGTH_AT - 4, 4);
    store(batch.bytes + LENGTH_AT + 4, -1, 4); /* leader epoch */
    store(batch.bytes + CRC_AT - 1, 2, 1);     /* magic */
    store(batch.bytes + LAST_DELTA_AT, records_per_batch - 1, 4);
    store(batch.bytes + PRODUCER_AT, producer_id, 8);
    store(batch.bytes + SEQUENCE_AT + 4, records_per_batch, 4);
    return batch;
}

/* Builds the one request that `send_produce` updates and sends again and again. */
static void build_produce(struct producer *p) {
    struct buffer batch = build_batch(p, init_producer_id(&p->connection));
    struct buffer *b = start_request(&p->connection, PRODUCE, 9);
    write_length(b, -1);               /* transactional id */
    write_int(b, -1, 2);               /* acks */
    write_int(b, TIMEOUT_S * 1000, 4); /* timeout */
    write_topic(b, batches_per_request);
    for (long i = 0; i < batches_per_request; i++) {
        p->partition_at[i] = b->at;
        extend(b, 4);
        write_length(b, (long)batch.at);
        p->batch_at[i] = b->at;
        write_bytes(b, batch.bytes, batch.at);
        write_no_tags(b);
    }
    write_no_tags(b);
    write_no_tags(b);
    p->batch_bytes = batch.at;
    free(batch.bytes);
}

static void send_produce(struct producer *p) {
    struct timespec wall;
    clock_gettime(CLOCK_REALTIME, &wall);
    int64_t timestamp = wall.tv_sec * 1000 + wall.tv_nsec / MS;
    uint8_t *request = p->connection.request.bytes;
    for (long i = 0; i < batches_per_request; i++) {
        long partition = p->next_partition++ % partitions;
        uint8_t *batch = request + p->batch_at[i];
        store(request + p->partition_at[i], partition, 4);
        store(batch + TIMESTAMPS_AT, timestamp, 8);
        store(batch + TIMESTAMPS_AT + 8, timestamp, 8);
        store(batch + SEQUENCE_AT, p->sequences[partition], 4);
        p->sequences[partition] += records_per_batch;
        for (long delta = 0; delta < records_per_batch; delta++) store(batch + p->key_at[delta], p->next_key++, KEY_BYTES);
        store(batch + CRC_AT, batch_crc(batch, p->batch_bytes), 4);
    }
    p->sent_ns[p->connection.sent % IN_FLIGHT] = now_ns();
    send_request(&p->connection);
}

static void receive_acks(struct producer *p) {
    int64_t sent_ns = p->sent_ns[p->connection.received % IN_FLIGHT];
    struct buffer *b = receive_response(&p->connection);
    if (read_topic(b) != (size_t)batches_per_request) fail("a Produce response has the wrong number of partitions");
    for (long i = 0; i < batches_per_request; i++) {
        long partition = read_partition(b), error = read_int(b, 2), offset = read_int(b, 8);
        if (error) fail("Produce fails with error %ld on partition %ld", error, partition);
        if (offset < p->acked_ends[partition]) fail("partition %ld acknowledges offset %ld out of order", partition, offset);
        p->acked_ends[partition] = offset + records_per_batch;
        skip(b, 16); /* log append time, log start offset */
        if (read_length(b)) fail("partition %ld reports record errors", partition);
        skip(b, read_length(b)); /* error message */
        skip_tags(b);
    }
    acked_batches += batches_per_request;
    pthread_mutex_lock(&latencies_lock);
    if (is_measuring) samples_add(&ack_latencies, (now_ns() - sent_ns) / 1000);
    pthread_mutex_unlock(&latencies_lock);
}

static bool has_response_within(struct connection *c, int64_t ns) {
    struct pollfd readable = {.fd = c->socket, .events = POLLIN};
    struct timespec timeout = timespec_of(ns);
    return (c->tls && SSL_pending(c->tls)) || ppoll(&readable, 1, &timeout, NULL) > 0;
}

static void *run_producer(void *argument) {
    struct producer *p = argument;
    struct connection *c = &p->connection;
    *c = open_connection();
    p->partition_at = allocate((size_t)batches_per_request, sizeof(size_t));
    p->batch_at = allocate((size_t)batches_per_request, sizeof(size_t));
    p->key_at = allocate((size_t)records_per_batch, sizeof(size_t));
    p->sequences = allocate((size_t)partitions, sizeof(int64_t));
    p->acked_ends = memcpy(allocate((size_t)partitions, sizeof(int64_t)), initial_ends, (size_t)partitions * sizeof(int64_t));
    p->next_partition = p->number * batches_per_request;
    p->next_key = p->number << 40;
    build_produce(p);
    pthread_barrier_wait(&all_connected);

    int64_t interval_ns = rate ? SECOND * batches_per_request * producers / rate : 0;
    int64_t due_ns = now_ns() + interval_ns * p->number / producers;
    for (long requests = 0; !is_stopping && (!request_limit || requests < request_limit);) {
        int64_t early_ns = due_ns - now_ns();
        if (c->sent - c->received == IN_FLIGHT) {
            receive_acks(p);
        } else if (early_ns > 0) {
            if (has_response_within(c, early_ns)) receive_acks(p);
        } else {
            send_produce(p);
            requests++;
            due_ns += interval_ns;
        }
    }
    while (c->received < c->sent) receive_acks(p);
    producers_done++;
    return NULL;
}

/* ---- Readers ---- */

/* The next sequence of one producer in one partition: a slot of a hash table with open addressing. */
struct sequence {
    int64_t key, next;
};

struct reader {
    pthread_t thread;
    long number, session_id, session_epoch;
    struct connection connection;
    long *order;      /* the partitions in the order of the next request */
    int64_t *offsets; /* per partition */
    bool *has_moved;  /* per partition: the last response had records for it */
    struct sequence *sequences;
    size_t sequence_slots;
    atomic_long records;
};

static void check_sequence(struct reader *r, long partition, const uint8_t *batch, int64_t records) {
    int64_t key = load(batch + PRODUCER_AT, 8) * partitions + partition + 1, first = load(batch + SEQUENCE_AT, 4);
    for (size_t probe = 0; probe < r->sequence_slots; probe++) {
        struct sequence *slot = &r->sequences[(number_hash((uint64_t)key) + probe) % r->sequence_slots];
        if (slot->key && slot->key != key) continue;
        if (slot->key && slot->next != first)
            fail("partition %ld has sequence %ld where %ld is expected", partition, (long)first, (long)slot->next);
        *slot = (struct sequence){key, first + records};
        return;
    }
    fail("the backlog has too many producers");
}

/* Checks the batches of one partition and returns the number of new records. Kafka may cut the last batch short. */
static long check_batches(struct reader *r, long partition, const uint8_t *batch, size_t bytes) {
    int64_t start = r->offsets[partition];
    while (bytes >= RECORDS_AT) {
        size_t size = LENGTH_AT + 4 + (uint32_t)load(batch + LENGTH_AT, 4);
        if (size > bytes) break;
        long base = load(batch, 8), records = load(batch + LAST_DELTA_AT, 4) + 1, expected = r->offsets[partition];
        bool holds_start = expected == start && base < start && start < base + records;
        if (base != expected && !holds_start)
            fail("partition %ld has offset %ld where %ld is expected", partition, base, expected);
        if (size < RECORDS_AT || (uint32_t)load(batch + CRC_AT, 4) != batch_crc(batch, size))
            fail("partition %ld has a wrong CRC at offset %ld", partition, base);
        check_sequence(r, partition, batch, records);
        r->offsets[partition] = base + records;
        batch += size;
        bytes -= size;
    }
    return r->offsets[partition] - start;
}

/* Within a session, a request names only the partitions whose offset has changed. */
static void send_fetch(struct reader *r) {
    long named = 0;
    for (long partition = 0; partition < partitions; partition++) named += !r->session_id || r->has_moved[partition];
    struct buffer *b = start_request(&r->connection, FETCH, 12);
    write_int(b, -1, 4); /* replica id */
    write_int(b, wait_ms, 4);
    write_int(b, 1, 4); /* min bytes */
    write_int(b, FETCH_BYTES, 4);
    write_int(b, 0, 1); /* isolation level */
    write_int(b, r->session_id, 4);
    write_int(b, r->session_id ? ++r->session_epoch : 0, 4);
    if (named) write_topic(b, named);
    else write_length(b, 0);
    for (long i = 0; i < partitions; i++) {
        long partition = r->order[i];
        if (r->session_id && !r->has_moved[partition]) continue;
        write_int(b, partition, 4);
        write_int(b, -1, 4); /* current leader epoch */
        write_int(b, r->offsets[partition], 8);
        write_int(b, -1, 4); /* last fetched epoch */
        write_int(b, -1, 8); /* log start offset */
        write_int(b, PARTITION_FETCH_BYTES, 4);
        write_no_tags(b);
    }
    if (named) write_no_tags(b);
    write_length(b, 0); /* forgotten topics */
    write_length(b, 0); /* rack */
    write_no_tags(b);
    send_request(&r->connection);
}

static void receive_records(struct reader *r) {
    struct buffer *b = receive_response(&r->connection);
    skip(b, 4); /* throttle time */
    long error = read_int(b, 2), records = 0;
    if (error) fail("Fetch fails with error %ld", error);
    r->session_id = read_int(b, 4);
    memset(r->has_moved, 0, (size_t)partitions * sizeof(bool));
    for (size_t left = read_topic(b); left; left--) {
        long partition = read_partition(b);
        if ((error = read_int(b, 2))) fail("Fetch fails with error %ld on partition %ld", error, partition);
        skip(b, 24); /* high watermark, last stable offset, log start offset */
        if (read_length(b)) fail("partition %ld reports aborted transactions", partition);
        skip(b, 4); /* preferred read replica */
        size_t bytes = read_length(b);
        long new_records = check_batches(r, partition, skip(b, bytes), bytes);
        r->has_moved[partition] = new_records > 0;
        records += new_records;
        skip_tags(b);
    }
    r->records += records;
    fetches++;
}

/* Moves the partitions that had records to the end, as Java's consumer does, so that full responses starve none. */
static void rotate_partitions(struct reader *r, long *moved) {
    size_t kept = 0, moved_count = 0;
    for (long i = 0; i < partitions; i++) {
        if (r->has_moved[r->order[i]]) moved[moved_count++] = r->order[i];
        else r->order[kept++] = r->order[i];
    }
    memcpy(r->order + kept, moved, moved_count * sizeof *moved);
}

static int64_t backlog_of(long partition) { return initial_ends[partition] < backlog ? initial_ends[partition] : backlog; }

static void *run_reader(void *argument) {
    struct reader *r = argument;
    long *scratch = allocate((size_t)partitions, sizeof(long));
    r->connection = open_connection();
    r->order = allocate((size_t)partitions, sizeof(long));
    r->offsets = allocate((size_t)partitions, sizeof(int64_t));
    r->has_moved = allocate((size_t)partitions, sizeof(bool));
    r->sequence_slots = (size_t)(2 * partitions * (producers + 32)); /* a backlog has the producers of earlier runs */
    r->sequences = allocate(r->sequence_slots, sizeof(struct sequence));
    for (long partition = 0; partition < partitions; partition++) {
        r->order[partition] = partition;
        r->offsets[partition] = initial_ends[partition] - backlog_of(partition);
    }
    pthread_barrier_wait(&all_connected);

    int64_t started_ns = now_ns();
    for (int64_t due_ns = started_ns + period_ms * MS * r->number / reader_count;;) {
        if (read_rate) sleep_until(started_ns + r->records * SECOND / read_rate);
        if (period_ms) sleep_until(due_ns);
        due_ns = now_ns() + period_ms * MS;
        send_fetch(r);
        receive_records(r);
        rotate_partitions(r, scratch);
    }
    return NULL;
}

/* ---- The run ---- */

/* Counters at one moment, in records. */
struct progress {
    int64_t ns;
    long acked, read, read_by_slowest, fetches;
    double broker_cpu_seconds;
};

static double broker_cpu_seconds(void) {
    clockid_t clock;
    struct timespec spent;
    if (!broker_pid) return 0;
    if (clock_getcpuclockid((pid_t)broker_pid, &clock) || clock_gettime(clock, &spent)) fail("no process %ld", broker_pid);
    return (double)spent.tv_sec + (double)spent.tv_nsec / 1e9;
}

static struct progress progress_of(struct reader *readers) {
    struct progress now = {.ns = now_ns(), .acked = acked_batches * records_per_batch, .fetches = fetches,
                           .broker_cpu_seconds = broker_cpu_seconds()};
    for (long i = 0; i < reader_count; i++) {
        long records = readers[i].records;
        now.read += records;
        if (!i || records < now.read_by_slowest) now.read_by_slowest = records;
    }
    return now;
}

static void print_progress(const char *name, struct progress from, struct progress to) {
    printf("\"%s\": {\"seconds\": %.6f, \"acked\": %ld, \"read\": %ld, \"read_by_slowest\": %ld, \"fetches\": %ld, "
           "\"broker_cpu_seconds\": %.6f}, ",
           name, (double)(to.ns - from.ns) / 1e9, to.acked - from.acked, to.read - from.read,
           to.read_by_slowest - from.read_by_slowest, to.fetches - from.fetches,
           to.broker_cpu_seconds - from.broker_cpu_seconds);
}

__attribute__((noreturn)) static void exit_with_usage(void) {
    fprintf(stderr, "usage: small_batches HOST PORT TOPIC key=value...\n");
    for (size_t i = 0; i < sizeof OPTIONS / sizeof *OPTIONS; i++)
        fprintf(stderr, "  %-11s %-5ld %s\n", OPTIONS[i].key, *OPTIONS[i].value, OPTIONS[i].help);
    exit(2);
}

static bool set_option(const char *word) {
    for (size_t i = 0; i < sizeof OPTIONS / sizeof *OPTIONS; i++) {
        size_t length = strlen(OPTIONS[i].key);
        if (strncmp(word, OPTIONS[i].key, length) || word[length] != '=') continue;
        char *end;
        long value = strtol(word + length + 1, &end, 10);
        if (*end || value < OPTIONS[i].least) return false;
        *OPTIONS[i].value = value;
        return true;
    }
    return false;
}

static void parse_arguments(int argc, char **argv) {
    if (argc < 4 || inet_pton(AF_INET, argv[1], &broker.sin_addr) != 1) exit_with_usage();
    topic = argv[3];
    for (int i = 4; i < argc; i++) {
        if (set_option(argv[i])) continue;
        fprintf(stderr, "invalid option %s\n", argv[i]);
        exit_with_usage();
    }
    broker.sin_port = htons((uint16_t)(tls_port ? tls_port : atoi(argv[2])));
    if (batches_per_request > partitions) batches_per_request = partitions;
}

int main(int argc, char **argv) {
    parse_arguments(argc, argv);
    signal(SIGPIPE, SIG_IGN);
    if (tls_port && !(tls_context = SSL_CTX_new(TLS_client_method()))) fail("TLS is not available");
    struct connection control = open_connection();
    initial_ends = allocate((size_t)partitions, sizeof(int64_t));
    long records_before = list_end_offsets(&control, initial_ends), backlog_records = 0;
    for (long partition = 0; partition < partitions; partition++) backlog_records += backlog_of(partition);

    struct producer *all_producers = allocate((size_t)producers, sizeof *all_producers);
    struct reader *readers = allocate((size_t)reader_count, sizeof *readers);
    pthread_barrier_init(&all_connected, NULL, (unsigned)(producers + reader_count + 1));
    for (long i = 0; i < producers; i++) {
        all_producers[i].number = i;
        if ((errno = pthread_create(&all_producers[i].thread, NULL, run_producer, &all_producers[i]))) die("pthread_create");
    }
    for (long i = 0; i < reader_count; i++) {
        readers[i].number = i;
        if ((errno = pthread_create(&readers[i].thread, NULL, run_reader, &readers[i]))) die("pthread_create");
    }
    pthread_barrier_wait(&all_connected);
    struct progress start = {.ns = now_ns(), .broker_cpu_seconds = broker_cpu_seconds()};

    sleep_until(start.ns + warm_ms * MS);
    struct progress window_start = progress_of(readers);
    int64_t window_end_ns = window_start.ns + window_ms * MS;
    is_measuring = true;
    if (!request_limit) sleep_until(window_end_ns);
    while (producers_done < producers && now_ns() < window_end_ns) sleep_until(now_ns() + 2 * MS);
    is_measuring = false;
    struct progress window_end = progress_of(readers);

    is_stopping = true;
    for (long i = 0; i < producers; i++) pthread_join(all_producers[i].thread, NULL);
    long acked = acked_batches * records_per_batch, readable = backlog_records + acked;
    int64_t drain_end_ns = now_ns() + drain_ms * MS;
    while (reader_count && progress_of(readers).read_by_slowest < readable && now_ns() < drain_end_ns)
        sleep_until(now_ns() + 2 * MS);
    struct progress end = progress_of(readers);

    long appended = list_end_offsets(&control, allocate((size_t)partitions, sizeof(int64_t))) - records_before;
    if (appended != acked) fail("%ld records were acknowledged, but the end offsets grew by %ld", acked, appended);
    printf("{");
    print_progress("window", window_start, window_end);
    print_progress("total", start, end);
    samples_print("ack_us", &ack_latencies);
    printf(", \"records_before\": %ld, \"unread\": %ld, \"cpu_seconds\": %.3f}\n", records_before,
           reader_count ? readable - end.read_by_slowest : 0, own_cpu_seconds());
    return 0;
}
