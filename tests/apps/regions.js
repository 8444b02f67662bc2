// SPDX-License-Identifier: Apache-2.0
// A rate limiter (rate-limiter-flexible) and a Redis Streams worker (redis-streams-broker) run in
// each region of a MODE multi keyspace. Every accepted request counts one point and adds one job.
// PORTS has one server of each region. test_three_regions.py partitions the regions on request.
import assert from 'node:assert';
import readline from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import Redis from 'ioredis';
import { RateLimiterRedis } from 'rate-limiter-flexible';
import { StreamChannelBroker } from 'redis-streams-broker';

const STREAM = 'app:jobs';
const REQUESTS_PER_PHASE = 200;
const POINTS = 3 * 3 * REQUESTS_PER_PHASE; // The three phases use up the limit.

const input = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const published = new Map(); // Maps an entry's ID to its job.
const done = new Set();

function fail(error) {
    console.error(error);
    process.exit(1);
}

async function request(action) {
    console.log(action);
    await input.next();
}

async function until(condition) {
    for (const end = Date.now() + 60000; !(await condition()); await sleep(20))
        if (Date.now() > end) throw new Error(`never true: ${condition}`);
}

function openRegion(port, name) {
    const connect = () => new Redis({ host: '127.0.0.1', port }).on('error', fail);
    const client = connect();
    return {
        name, client,
        limiter: new RateLimiterRedis({
            storeClient: client, keyPrefix: 'app:limit', points: POINTS, duration: 3600 }),
        producer: new StreamChannelBroker(client, STREAM),
        worker: new StreamChannelBroker(connect(), STREAM),
    };
}

async function startWorker(region) {
    const group = await region.worker.joinConsumerGroup('workers', '0');
    await group.subscribe(`worker-${region.name}`, async (messages) => {
        for (const message of messages) {
            done.add(message.payload.job);
            await message.markAsRead();
        }
    }, 1000, 10);
}

async function serve(region, phase) {
    for (let n = 0; n < REQUESTS_PER_PHASE; n++) {
        const job = `${phase}-${region.name}-${n}`;
        await region.limiter.consume('visitor');
        const id = await region.producer.publish({ job }, -1);
        assert.ok(!published.has(id), `two jobs have the ID ${id}`);
        published.set(id, job);
    }
}

const isDone = (prefix) => [...published.values()].every(
    (job) => !job.startsWith(prefix) || done.has(job));

const regions = process.env.PORTS.split(' ').map(Number).map(openRegion);
const serveAll = (phase) => Promise.all(regions.map((region) => serve(region, phase)));

// The last region has no worker until the partition has ended, so its jobs arrive late.
await Promise.all(regions.slice(0, 2).map(startWorker));
await serveAll('before');
await request('partition');
await serveAll('during');
await until(() => isDone('during-0') && isDone('during-1'));
assert.ok(![...done].some((job) => job.startsWith('during-2')));
await request('heal');
await until(() => isDone('during'));
await startWorker(regions[2]);
await serveAll('after');

await until(() => isDone(''));
for (const { client, limiter } of regions) {
    await until(async () => (await client.xlen(STREAM)) === POINTS);
    await until(async () => (await client.xpending(STREAM, 'workers'))[0] === 0);
    await until(async () => (await limiter.get('visitor')).consumedPoints === POINTS);
    const entries = await client.xrange(STREAM, '-', '+');
    assert.deepStrictEqual(new Map(entries.map(([id, [, job]]) => [id, job])), published);
}
for (const { limiter } of regions)
    await assert.rejects(limiter.consume('visitor'), { remainingPoints: 0 });
process.exit(0);
