// SPDX-License-Identifier: Apache-2.0
// node node_masters.js ioredis|node-redis PORT...: a cluster client writes, asks every master for its
// keys, and prints "ready".  A line on standard input is the word that a server has died: then it
// writes again.  Exit code 0 when all is right.
import assert from 'node:assert';
import readline from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

const KEYS = 300;
const [library, ...ports] = process.argv.slice(2);

const libraries = {
    ioredis: async () => {
        const { Cluster } = await import('ioredis');
        const client = new Cluster(ports.map((port) => ({ host: '127.0.0.1', port })),
            { scaleReads: 'slave' });
        await client.set('first', 1);
        return {
            set: (key, value) => client.set(key, value),
            get: (key) => client.get(key),
            masters: () => client.nodes('master').map((node) => ({
                size: () => node.dbsize(), keys: (pattern) => node.keys(pattern),
            })),
        };
    },
    'node-redis': async () => {
        const { createCluster } = await import('redis');
        const client = createCluster({
            rootNodes: ports.map((port) => ({ url: `redis://127.0.0.1:${port}` })),
            useReplicas: true, defaults: { disableOfflineQueue: true },
        });
        client.on('error', () => {});
        await client.connect();
        return {
            set: (key, value) => client.set(key, value),
            get: (key) => client.get(key),
            masters: () => client.masters.map((master) => ({
                size: async () => (await client.nodeClient(master)).dbSize(),
                keys: async (pattern) => (await client.nodeClient(master)).keys(pattern),
            })),
        };
    },
};

async function write(client, prefix) {
    for (let i = 0; i < KEYS; i++) {
        const until = Date.now() + 20000;
        for (;;) {
            try {
                assert.strictEqual(await client.set(`${prefix}:${i}`, `${i}`), 'OK');
                assert.strictEqual(await client.get(`${prefix}:${i}`), `${i}`);
                break;
            } catch (e) {
                if (Date.now() > until) throw e;
                await sleep(50);
            }
        }
    }
}

const client = await libraries[library]();
await write(client, library);
const masters = client.masters();
assert.strictEqual(masters.length, ports.length);
const found = (await Promise.all(masters.map((m) => m.keys(`${library}:*`)))).flat();
assert.strictEqual(found.length, KEYS);
assert.strictEqual(new Set(found).size, KEYS);
const all = (await Promise.all(masters.map((m) => m.keys('*')))).flat();
const sizes = await Promise.all(masters.map((m) => m.size()));
assert.strictEqual(sizes.reduce((a, b) => a + b), all.length);
console.log('ready');
for await (const _ of readline.createInterface({ input: process.stdin })) break;
await write(client, `${library}:again`);
process.exit(0);
