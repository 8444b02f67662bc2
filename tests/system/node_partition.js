// SPDX-License-Identifier: Apache-2.0
// node node_partition.js PORT...: connects ioredis as a Sentinel client, a cluster client and a
// subscriber, and prints "ready".  The first port is the leader's.  A line on standard input means
// that this server is now partitioned.  The exit code is 0 if all clients, and new ones too, then
// work through the majority.
import assert from 'node:assert';
import readline from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import Redis from 'ioredis';

const nodes = process.argv.slice(2).map((port) => ({ host: '127.0.0.1', port: Number(port) }));
const quiet = (client) => client.on('error', () => {});
const viaSentinel = (sentinels) => quiet(new Redis({ sentinels, name: 'default' }));
const viaCluster = (seeds) => quiet(new Redis.Cluster(seeds));

async function eventually(what, attempt) {
    const until = Date.now() + 30000;
    while (!await attempt().catch(() => false)) {
        assert(Date.now() < until, what);
        await sleep(100);
    }
}

const clients = { sentinel: viaSentinel(nodes), cluster: viaCluster(nodes) };
const subscriber = viaSentinel(nodes);
const worker = viaSentinel(nodes);
let received = false;
subscriber.on('message', () => { received = true; });
await subscriber.subscribe('node');
await worker.ping();
const job = worker.brpop('node-jobs', 0);
for (const client of Object.values(clients)) await client.set('node', 'before');
console.log('ready');
for await (const _ of readline.createInterface({ input: process.stdin })) break;

clients['new sentinel'] = viaSentinel(nodes);
clients['new cluster with one seed'] = viaCluster([nodes[0]]);
for (const [name, client] of Object.entries(clients)) {
    await eventually(name, async () => await client.set('node', name) === 'OK');
}
await eventually('subscriber', async () => {
    await clients.sentinel.publish('node', 'hello');
    return received;
});
await clients.sentinel.lpush('node-jobs', 'job');
assert.deepStrictEqual(await job, ['node-jobs', 'job']);
process.exit(0);
