// SPDX-License-Identifier: Apache-2.0
// Socket.IO with a cluster client on the Cluster ports. fetchSockets() adds up the subscriber counts
// of all nodes, and times out unless that many chat servers reply.
import { once } from 'node:events';
import http from 'node:http';
import { createAdapter, createShardedAdapter } from '@socket.io/redis-adapter';
import { Cluster } from 'ioredis';
import { createCluster } from 'redis';
import { Server } from 'socket.io';
import { io as dial } from 'socket.io-client';
import { host, ports, until, run } from './outage.js';

const nodes = ports.map((port) => ({ host, port }));
const ignore = () => {};
const ioredis = () => new Cluster(nodes).on('error', ignore);
const nodeRedis = () => createCluster({ rootNodes: nodes.map((socket) => ({ socket })) })
    .on('error', ignore).connect();
const adapters = {
    ioredis: async () => createAdapter(ioredis(), ioredis(), { requestsTimeout: 2000 }),
    sharded: async () => createShardedAdapter(await nodeRedis(), await nodeRedis()),
};

async function member() {
    const server = http.createServer().listen(0, host);
    await once(server, 'listening');
    const io = new Server(server, { adapter: await adapters[process.argv[2]]() });
    await once(dial(`http://${host}:${server.address().port}`, { transports: ['websocket'] }),
        'connect');
    return io;
}

async function allMeet(members) {
    for (const io of members)
        await until(async () => (await io.fetchSockets().catch(() => [])).length === members.length);
}

// The adapter does not handle the failure of a PUBLISH that is sent while a node is down.
process.on('unhandledRejection', (error) => console.error(error.message));

run(async () => {
    const members = await Promise.all([member(), member()]);
    await allMeet(members);
    console.log('kill');
    await once(process.stdin, 'data');
    await allMeet(members);
});
