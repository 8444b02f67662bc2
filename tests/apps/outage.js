// SPDX-License-Identifier: Apache-2.0
// The part of each application that talks to test_node.py.  PORTS names three servers, the leader first.
import { setTimeout as sleep } from 'node:timers/promises';
import Redis from 'ioredis';

const host = '127.0.0.1';
const ports = process.env.PORTS.split(' ').map(Number);

// Options of ioredis.  The first client loses its connection with the leader, and finds the next one; the
// others lose theirs if a write was on its way, and come back to the same server.
const connections = [
    { sentinels: ports.map((port) => ({ host, port })), name: 'default' },
    ...ports.slice(1).map((port) => ({ host, port })),
];

// Any other error is a failure, also one that a library would only log.
function tolerate(error) {
    if (/ECONNRE|EPIPE|connection close|Socket closed/.test(error.message)) return;
    console.error(error);
    process.exit(1);
}

const connect = (options) => new Redis(options).on('error', tolerate);

// For what may be done twice.
async function retry(action) {
    for (;; await sleep(20)) {
        try {
            return await action();
        } catch (error) {
            tolerate(error);
        }
    }
}

async function until(condition) {
    for (const end = Date.now() + 40000; !(await retry(condition)); await sleep(20))
        if (Date.now() > end) throw new Error(`never true: ${condition}`);
}

// Repeats step(user) for all users side by side: `rounds` times each, on while the leader is killed, and
// `rounds` times more.
async function acrossKill(users, rounds, step) {
    let killed = false;
    let warm = 0;
    process.stdin.once('data', () => { killed = true; });
    await Promise.all(users.map(async (user) => {
        for (let i = 0; i < rounds; i++) await step(user);
        if (++warm === users.length) console.log('kill');
        while (!killed) await step(user);
        for (let i = 0; i < rounds; i++) await step(user);
    }));
}

function run(main) {
    setTimeout(() => tolerate(new Error('the application hangs')), 90000);
    main().then(() => process.exit(0), (error) => { console.error(error); process.exit(1); });
}

export { host, ports, connections, connect, tolerate, retry, until, acrossKill, run, sleep };
