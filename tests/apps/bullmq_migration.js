// SPDX-License-Identifier: Apache-2.0
// A BullMQ queue moves from Redis to sennit while jobs are added and processed. PORTS names Redis, then sennit.
// The clients move on their own: after READONLY or UNBLOCKED, ioredis reconnects and sends the command again.
import assert from 'node:assert';
import net from 'node:net';
import Redis from 'ioredis';
import { Queue, Worker } from 'bullmq';
import { host, ports, tolerate, until, run, sleep } from './outage.js';

let port = ports[0];

// This connector stands for a DNS name or a load balancer, which the operator points to sennit.
class Connector extends Redis.AbstractConnector {
    async connect() {
        this.stream = net.connect(port, host);
        return this.stream;
    }
}

function reconnectOnError(error) {
    if (!/READONLY|UNBLOCKED/.test(error.message)) return false;
    port = ports[1];
    return 2;
}

const connection = { Connector, reconnectOnError, retryStrategy: () => 20 };
const runs = new Map(); // job id -> how often the job ran
let runsAfterSwitch = 0;

async function work(job) {
    if (job.name === 'flaky' && job.attemptsMade === 0) throw new Error('not yet');
    runs.set(job.id, (runs.get(job.id) ?? 0) + 1);
    await sleep(20); // Some jobs are active at the switch.
    if (port === ports[1]) runsAfterSwitch++;
    return job.data.n * 2;
}

const KINDS = Object.entries({ plain: {}, ranked: { priority: 2 }, delayed: { delay: 200 },
    flaky: { attempts: 2, backoff: 20 } });

run(async () => {
    const queue = new Queue('mail', { connection }).on('error', tolerate);
    for (let i = 0; i < 2; i++)
        new Worker('mail', work, { connection, concurrency: 4, drainDelay: 1 }).on('error', tolerate);

    const wanted = new Map(); // job id -> result
    for (let n = 0; runsAfterSwitch < 20; n++) {
        const [kind, options] = KINDS[n % KINDS.length];
        const { id } = await queue.add(kind, { n }, options);
        assert.ok(!wanted.has(id), `the id ${id} was assigned twice`);
        wanted.set(id, 2 * n);
        if (n === 20) console.log('running');
        await sleep(10);
    }
    await until(async () => await queue.getCompletedCount() === wanted.size);
    assert.deepStrictEqual(new Map((await queue.getCompleted()).map((j) => [j.id, j.returnvalue])), wanted);
    assert.deepStrictEqual(runs, new Map([...wanted.keys()].map((id) => [id, 1])));
    assert.strictEqual(await queue.getJobCountByTypes(), wanted.size);
    console.log(wanted.size);
});
