// SPDX-License-Identifier: Apache-2.0
// node node_redis.js plain|cluster|replicas PORT [PASSWORD]: node-redis does its usual work; exit code 0
// when all is right. The variable RESP selects the protocol; the library's default is 3.
import assert from 'node:assert';
import { createClient, createCluster, WatchError } from 'redis';
import { username, tls } from './node_security.js';

const [what, port, password] = process.argv.slice(2);
const RESP = Number(process.env.RESP ?? 3);
const socket = tls ? { tls: true, ...tls } : {};

async function plain(port) {
    const client = await createClient({ socket: { host: '127.0.0.1', port, ...socket },
        username, password, RESP }).connect();
    assert.strictEqual(await client.set('nr:a', 'wert ü'), 'OK');
    assert.strictEqual(await client.get('nr:a'), 'wert ü');
    assert.strictEqual(await client.get('nr:none'), null);
    const ifAbsent = { expiration: { type: 'EX', value: 100 }, condition: 'NX' };
    assert.strictEqual(await client.set('nr:b', '1', ifAbsent), 'OK');
    assert.strictEqual(await client.set('nr:b', '1', ifAbsent), null);
    assert.ok((await client.ttl('nr:b')) > 90);
    assert.strictEqual(await client.incrBy('nr:b', 41), 42);

    const answers = await Promise.all(
        Array.from({ length: 1000 }, (_, i) => client.set(`nr:p${i}`, `${i}`)));
    assert.ok(answers.every((a) => a === 'OK'));
    assert.strictEqual((await client.mGet(['nr:p1', 'nr:p999', 'nr:none'])).join(), '1,999,');

    assert.deepStrictEqual(await client.multi().incr('nr:b').get('nr:a').exec(), [43, 'wert ü']);
    const watcher = await client.duplicate().connect();
    await watcher.watch('nr:b');
    await client.set('nr:b', 'changed');
    await assert.rejects(watcher.multi().set('nr:b', 'x').exec(), WatchError);
    await watcher.close();
    await assert.rejects(client.incr('nr:a'), /value is not an integer/);

    const pages = await Array.fromAsync(client.scanIterator({ MATCH: 'nr:p*', COUNT: 50 }));
    const found = new Set(pages.flat());
    assert.strictEqual(found.size, 1000);
    assert.strictEqual(await client.unlink([...found]), 1000);
    assert.ok((await client.info()).includes('redis_version'));
    assert.ok((await client.sendCommand(['KEYSPACE', 'LIST'])).includes('default'));
    await client.del(['nr:a', 'nr:b']);
    await client.close();
}

async function cluster(port, useReplicas = false) {
    const client = createCluster({ rootNodes: [{ socket: { host: '127.0.0.1', port } }],
        defaults: { username, password, socket }, useReplicas, RESP });
    await client.connect();
    for (let i = 0; i < 200; i++) assert.strictEqual(await client.set(`nrc:${i}`, `${i}`), 'OK');
    for (let i = 0; i < 200; i++) assert.strictEqual(await client.get(`nrc:${i}`), `${i}`);
    await client.close();
}

const replicas = (at) => cluster(at, true);
await ({ plain, cluster, replicas })[what](Number(port));
process.exit(0);
