// SPDX-License-Identifier: Apache-2.0
// node node_load.js PREFIX VALUE CLIENTS HOST:PORT...: clients that set each key once and print
// what they were told, until standard input ends.  One that loses its connection goes to the
// next server, and sends nothing again.
import { setTimeout as sleep } from 'node:timers/promises';
import Redis from 'ioredis';

const [prefix, value, clients, ...hosts] = process.argv.slice(2);
let stopping = false;
process.stdin.on('end', () => { stopping = true; });
process.stdin.resume();

function connect(at) {
    const [host, port] = hosts[at % hosts.length].split(':');
    const redis = new Redis({
        host, port: Number(port), retryStrategy: () => null, maxRetriesPerRequest: 0,
        autoResendUnfulfilledCommands: false, enableOfflineQueue: true, connectTimeout: 2000,
        commandTimeout: 8000,
    });
    redis.on('error', () => {}); // told by the command that it concerns
    return redis;
}

async function work(i) {
    let at = i;
    let redis = connect(at);
    for (let n = 1; !stopping; n++) {
        const key = `${prefix}${i}:${n}`;
        const text = `${n}${value}`;
        try {
            console.log(`${key} ${text} ${await redis.set(key, text)}`);
        } catch (e) {
            const told = e.name === 'ReplyError';
            console.log(`${key} ${text} ${told ? e.message : `Lost ${e.name}`}`);
            if (!told) {
                redis.disconnect();
                redis = connect(++at);
            }
            await sleep(10);
        }
    }
    redis.disconnect();
}

await Promise.all(Array.from({ length: Number(clients) }, (_, i) => work(i)));
process.exit(0);
