/* SPDX-License-Identifier: Apache-2.0 */
/* Runs fixed workloads on three servers in memory, so that check.py can count their instructions.
 * Time is virtual and each workload gets a new cluster, so the counts do not depend on the
 * machine's load. The program prints the number of requests and the title of each workload. */
#include <stdio.h>
#include <stdlib.h>

#include "cli/bench/reply_scanner.h"
#include "cli/bench/requests.h"
#include "memory_cluster.h"

enum {
    KEYS = 1024,
    VALUE_BYTES = 100,
    FILL_PIPELINE = 64,
    COUNTED_BATCHES = 64,
    COUNTED_SINGLE_REQUESTS = 256,
    BATCH_MS_MAX = 1000,
    /* Followers apply the last writes after a delay. That work belongs to the writes' count. */
    SETTLE_MS = 150,
    SETTLE_STEP_MS = 50,
    WAL_SEGMENT_BYTES = 2 << 20, /* No workload fills a segment. */
};

/* The commands have the form of `sennit bench --commands`. memory_cluster.h lists the keyspaces. */
struct workload {
    const char *title;
    const char *fill; /* Is sent KEYS times before the count begins. */
    const char *request;
    uint32_t pipeline;
    uint32_t server; /* Server 0 leads all shards. */
};

#define SET(keyspace) "SET " keyspace "__key__ __data__"
#define HSET_LARGE(keyspace) "HSET " keyspace "hash __key__ __number__"
#define ZADD "ZADD p:board __number__ __key__"
#define XADD "XADD p:stream * field __key__"
#define SCRIPT "EVAL redis.call('INCR',KEYS[1])return(1) 1 p:__key__"
#define TWO_SHARDS "MULTI; " SET("r:{a}") "; " SET("r:{b}") "; EXEC"

static const struct workload workloads[] = {
    {"SET", SET("p:"), SET("p:"), 16, 0},
    {"GET", SET("p:"), "GET p:__key__", 16, 0},
    {"SET, pipeline 1", SET("p:"), SET("p:"), 1, 0},
    {"GET, pipeline 1", SET("p:"), "GET p:__key__", 1, 0},
    {"SET at a follower", SET("p:"), SET("p:"), 16, 1},
    {"HSET, large hash", HSET_LARGE("p:"), HSET_LARGE("p:"), 16, 0},
    {"HGET, large hash", HSET_LARGE("p:"), "HGET p:hash __key__", 16, 0},
    {"HSET, small hashes", "HSET p:__key__ a 1 b 2 c 3 d 4 e 5", "HSET p:__key__ c __number__", 16,
     0},
    {"ZADD", ZADD, ZADD, 16, 0},
    {"LPUSH and RPOP", "LPUSH p:list __key__", "LPUSH p:list __key__; RPOP p:list", 16, 0},
    {"XADD", XADD, XADD, 16, 0},
    {"EVAL", SCRIPT, SCRIPT, 16, 0},
    {"SET, MODE raft", SET("r:{a}"), SET("r:{a}"), 16, 0},
    {"EXEC in two shards", SET("r:{a}") "; " SET("r:{b}"), TWO_SHARDS, 1, 0},
    {"SET, MODE paxos", SET("x:"), SET("x:"), 1, 0},
    {"SET, MODE multi", SET("m:"), SET("m:"), 16, 0},
    {"HSET, MODE multi", HSET_LARGE("m:"), HSET_LARGE("m:"), 16, 0},
};

/* Runs the cluster until `n` requests have a reply. An error or a missing value ends the program. */
static void await_replies(struct memory_socket *client, uint32_t replies_per_request, uint32_t n)
{
    struct reply_scanner scanner = {.replies_per_request = replies_per_request};

    for (uint32_t ms = 0; n > 0; ms++) {
        check(ms < BATCH_MS_MAX);
        memory_cluster_run(ms > 0);
        struct cursor in = cursor_of(buf_bytes(&client->unread));
        for (enum reply_scan_result result;
             (result = reply_scanner_next(&scanner, &in)) != REPLY_SCAN_INCOMPLETE; n--) {
            if (result == REPLY_SCAN_ERROR)
                fprintf(stderr, "%.*s\n", (int)scanner.error.len, scanner.error.at);
            check(result == REPLY_SCAN_OK);
        }
        client->unread.len = 0;
    }
}

static void send_batches(struct memory_socket *client, const char *commands,
                         enum key_distribution_kind order, uint32_t pipeline, uint32_t n_batches)
{
    const struct bench_traffic traffic = {.commands = commands,
                                          .distribution = {.kind = order},
                                          .keys = KEYS,
                                          .value_min = VALUE_BYTES,
                                          .value_max = VALUE_BYTES};
    uint8_t *batch = malloc(pipeline * traffic_request_bytes_max(&traffic));
    struct request_generator generator;

    check(batch != NULL);
    request_generator_init(&generator, &traffic, order, 0);
    for (uint32_t i = 0; i < n_batches; i++) {
        uint8_t *end = batch;
        for (uint32_t k = 0; k < pipeline; k++)
            end = request_generator_encode_next(&generator, end);
        memory_socket_send(client, (struct bytes){batch, (size_t)(end - batch)});
        await_replies(client, generator.replies_per_request, pipeline);
    }
    for (uint32_t ms = 0; ms < SETTLE_MS; ms += SETTLE_STEP_MS)
        memory_cluster_run(SETTLE_STEP_MS);
    request_generator_free(&generator);
    free(batch);
}

static uint32_t counted_batches(const struct workload *w)
{
    return w->pipeline > 1 ? COUNTED_BATCHES : COUNTED_SINGLE_REQUESTS;
}

/* check.py counts the instructions of this function, which callgrind finds by its name. */
void send_counted_requests(struct memory_socket *client, const struct workload *w);
__attribute__((noinline)) void send_counted_requests(struct memory_socket *client,
                                                     const struct workload *w)
{
    send_batches(client, w->request, KEYS_UNIFORM, w->pipeline, counted_batches(w));
}

static void *resize_with_realloc(void *ctx, void *old, size_t size_old, size_t size_new)
{
    (void)ctx, (void)size_old;
    if (size_new == 0) {
        free(old);
        return NULL;
    }
    void *resized = realloc(old, size_new);
    check(resized != NULL);
    return resized;
}

int main(void)
{
    for (size_t i = 0; i < sizeof workloads / sizeof *workloads; i++) {
        const struct workload *w = &workloads[i];
        memory_cluster_start((struct mem){.resize = resize_with_realloc}, WAL_SEGMENT_BYTES);
        struct memory_socket *client = memory_cluster_connect(w->server, false);
        memory_cluster_execute(client, "FAILOVER p TO s0\n");
        memory_cluster_execute(client, "FAILOVER r TO s0\n");
        send_batches(client, w->fill, KEYS_SEQUENTIAL, FILL_PIPELINE, KEYS / FILL_PIPELINE);
        send_counted_requests(client, w);
        memory_cluster_end();
        printf("%u %s\n", counted_batches(w) * w->pipeline, w->title);
    }
    return 0;
}
