// SPDX-License-Identifier: Apache-2.0
// socket.io with its Redis adapter, on one chat server for each sennit.  A room's messages pass between the
// two that keep their connections once and in order; the third takes part again when it has a new one.
import assert from 'node:assert';
import { once } from 'node:events';
import http from 'node:http';
import { createAdapter } from '@socket.io/redis-adapter';
import { Server } from 'socket.io';
import { io as dial } from 'socket.io-client';
import { host, connections, connect, until, acrossKill, run, sleep } from './outage.js';

async function member(options, id) {
    const server = http.createServer().listen(0, host);
    await once(server, 'listening');
    const adapter = createAdapter(connect(options), connect(options), { requestsTimeout: 500 });
    const io = new Server(server, { adapter });
    io.on('connection', (socket) => {
        socket.join('room');
        socket.on('say', (n, done) => { socket.to('room').emit('said', id, n); done(); });
    });
    const heard = connections.map(() => []);
    const socket = dial(`http://${host}:${server.address().port}`, { transports: ['websocket'] })
        .on('said', (from, n) => heard[from].push(n));
    await once(socket, 'connect');
    return { id, io, socket, heard, said: [] };
}

async function say({ socket, said }) {
    said.push(said.length);
    await socket.emitWithAck('say', said.at(-1));
    await sleep(2);
}

// The adapter asks PUBSUB NUMSUB how many servers there are, and waits for as many answers.
async function allMeet(members) {
    for (const { io } of members)
        await until(async () => (await io.in('room').fetchSockets().catch(() => []))
            .length === members.length);
}

run(async () => {
    const members = await Promise.all(connections.map(member));
    await allMeet(members);
    await acrossKill(members, 30, say);
    await allMeet(members);
    for (const m of members) {
        await say(m);
        await until(() => members.every((to) => to === m || to.heard[m.id].includes(m.said.at(-1))));
    }
    assert.deepStrictEqual(members[1].heard[2], members[2].said);
    assert.deepStrictEqual(members[2].heard[1], members[1].said);
});
