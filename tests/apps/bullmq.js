// SPDX-License-Identifier: Apache-2.0
// BullMQ completes every job that was added: plain ones, delayed ones, those that fail at first, and flows.
// It promises "at least once": a job runs again only if it is reported as stalled, or if recording its
// completion failed, which counts as an attempt.
import assert from 'node:assert';
import { FlowProducer, Queue, QueueEvents, Worker } from 'bullmq';
import { connections, tolerate, retry, until, acrossKill, run } from './outage.js';

const name = process.argv[2];
const DELAY_MS = 200;
const wanted = new Map(); // id -> result
const [runs, stalls] = [[], []]; // ids

async function work(job) {
    if (job.name === 'flaky' && job.attemptsMade < 2) throw new Error('not yet');
    runs.push(job.id);
    if (job.name === 'delayed' && Date.now() < job.timestamp + DELAY_MS) return 'too early';
    if (job.name !== 'sum') return job.data.n * 2;
    return Object.values(await retry(() => job.getChildrenValues())).reduce((a, b) => a + b);
}

// With an id of its own a job can be added again when the answer is lost.
function job(kind, n, result, opts) {
    const jobId = `${kind}-${wanted.size}`;
    wanted.set(jobId, result);
    return { name: kind, queueName: name, data: { n }, opts: { jobId, attempts: 5, ...opts } };
}

async function produce({ queue, flows }) {
    const n = wanted.size;
    for (const j of [job('plain', n, 2 * n), job('ranked', n, 2 * n, { priority: 1 + n % 3 }),
        job('delayed', n, 2 * n, { delay: DELAY_MS }),
        job('flaky', n, 2 * n, { backoff: 20 })])
        await retry(() => queue.add(j.name, j.data, j.opts));
    const flow = { ...job('sum', 0, 2 * n + 2), children: [job('part', n, 2 * n), job('part', 1, 2)] };
    await retry(() => flows.add(flow));
}

// A worker repeats a command whose answer was lost, and finds that it has let go of the job.
function onWorkerError(error) {
    if (!/Missing lock|could not renew lock|Lock mismatch/.test(error.message)) tolerate(error);
}

run(async () => {
    const completed = new Set();
    new QueueEvents(name, { connection: connections[1], lastEventId: '0' })
        .on('completed', ({ jobId }) => completed.add(jobId))
        .on('stalled', ({ jobId }) => stalls.push(jobId))
        .on('error', tolerate);
    const producers = connections.map((connection) => {
        new Worker(name, work, { connection, concurrency: 4, lockDuration: 2000, stalledInterval: 300,
            maxStalledCount: 10, runRetryDelay: 50, drainDelay: 1 }).on('error', onWorkerError);
        return { queue: new Queue(name, { connection }).on('error', tolerate),
            flows: new FlowProducer({ connection }).on('error', tolerate) };
    });
    await acrossKill(producers, 5, produce);
    const { queue } = producers[0];
    await until(() => completed.size === wanted.size).catch(async (error) => {
        for (const id of wanted.keys())
            if (!completed.has(id)) console.error(id, await queue.getJobState(id));
        throw error;
    });

    const done = await queue.getCompleted();
    assert.deepStrictEqual(new Map(done.map((j) => [j.id, j.returnvalue])), wanted);
    for (const j of done) {
        const times = (ids) => ids.filter((id) => id === j.id).length;
        const unrecorded = j.stacktrace.filter((message) => !message.includes('not yet'));
        unrecorded.forEach((message) => onWorkerError({ message }));
        assert.ok(times(runs) <= 1 + times(stalls) + unrecorded.length, `${j.id} ran ${times(runs)} times`);
        assert.strictEqual(j.attemptsMade, (j.name === 'flaky' ? 3 : 1) + unrecorded.length);
    }
    assert.strictEqual(await queue.getJobCountByTypes(), wanted.size);
    await queue.obliterate();
    assert.strictEqual(await queue.getJobCountByTypes(), 0);
});
