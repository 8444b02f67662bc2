// SPDX-License-Identifier: Apache-2.0
// Writes keys with a Node.js library. test_client_failover.py describes the protocol.
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import Redis from 'ioredis';
import { createCluster, createSentinel } from 'redis';

const [mode, ...ports] = process.argv.slice(2);
const nodes = ports.map((port) => ({ host: '127.0.0.1', port: Number(port) }));
const name = 'mymaster';
const ignore = () => {};

// Each function returns the client that writes and, if that is another one, the client that reads.
const modes = {
    'ioredis-cluster': () => [new Redis.Cluster(nodes).on('error', ignore)],
    'ioredis-sentinel': () => ['master', 'slave'].map((role) =>
        new Redis({ sentinels: nodes, name, role }).on('error', ignore)),
    'node-redis-cluster': async () => [await createCluster(
        { rootNodes: nodes.map((socket) => ({ socket })) })
        .on('error', ignore).connect()],
    'node-redis-sentinel': async () => [await createSentinel(
        { name, sentinelRootNodes: nodes, replicaPoolSize: 1 })
        .on('error', ignore).connect()],
    'glide-cluster': async () => {
        const glide = await import('@valkey/valkey-glide');
        glide.Logger.init('off');
        return [await glide.GlideClusterClient.createClient(
            { addresses: nodes, advancedConfiguration: { connectionTimeout: 10000 } })];
    },
};

async function write(writer, reader, key) {
    for (;; await sleep(50)) {
        try {
            await writer.set(key, key);
            if (await reader.get(key) === key) return;
        } catch (error) {
            console.error(error.message);
        }
    }
}

const [writer, reader = writer] = await modes[mode]();
for await (const key of createInterface({ input: process.stdin })) {
    await write(writer, reader, key);
    console.log(key);
}
process.exit(0);
