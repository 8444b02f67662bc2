// SPDX-License-Identifier: Apache-2.0
// Uses every JSON method of node-redis on a shopping cart, and then adds items while the leader is killed.
import assert from 'node:assert';
import { host, ports, tolerate, retry, acrossKill, run } from './outage.js';

const { createClient } = await import(process.argv[2]);
const RESP = Number(process.argv[3]);
const same = assert.deepStrictEqual;

const connect = (port) => createClient({ socket: { host, port }, RESP }).on('error', tolerate).connect();

async function useEveryMethod(client) {
    const { json } = client;
    const cart = { user: 'Zoë', paid: false, total: 10, items: [{ sku: 'a', n: 1 }], note: null };
    same(await json.set('cart', '$', cart), 'OK');
    same(await json.set('cart', '$', {}, { NX: true }), null);
    same(JSON.stringify(await json.get('cart')), JSON.stringify(cart));
    same(await json.get('cart', { path: ['$.user', '$..n'] }), { '$.user': ['Zoë'], '$..n': [1] });
    same(await json.arrAppend('cart', '$.items', { sku: 'c', n: 3 }, 7), [3]);
    same(await json.arrInsert('cart', '$.items', 1, { sku: 'b', n: 2 }), [4]);
    same(await json.arrIndex('cart', '$.items', 7), [3]);
    same(await json.arrPop('cart', { path: '$.items' }), [7]);
    same(await json.get('cart', { path: '$.items[?(@.n > 1)].sku' }), ['b', 'c']);
    same(await json.arrTrim('cart', '$.items', 0, 1), [2]);
    same(await json.arrLen('cart', { path: '$.items' }), [2]);
    same(await json.numIncrBy('cart', '$..n', 2), [3, 4]);
    same(await json.numMultBy('cart', '$.total', 0.25), [2.5]);
    same(await json.strAppend('cart', '!', { path: '$.user' }), [5]);
    same(await json.strLen('cart', { path: '$.user' }), [5]);
    same(await json.toggle('cart', '$.paid'), [1]);
    same(await json.type('cart', { path: '$.total' }), ['number']);
    same(await json.merge('cart', '$', { note: null, coupon: { code: 'X' } }), 'OK');
    same(await json.objKeys('cart'), ['user', 'paid', 'total', 'items', 'coupon']);
    same(await json.objLen('cart', { path: '$.coupon' }), [1]);
    same(await json.mSet([{ key: 'cart', path: '$.total', value: 3 },
        { key: 'other', path: '$', value: { total: 4 } }]), 'OK');
    same(await json.mGet(['cart', 'other', 'none'], '$.total'), [[3], [4], null]);
    assert.ok(await json.debugMemory('cart') > 0);
    same(await json.clear('cart', { path: '$.items' }), 1);
    same(await json.forget('cart', { path: '$.coupon' }), 1);
    same(await client.multi().json.del('other').json.get('cart').exec(),
        [1, { user: 'Zoë!', paid: true, total: 3, items: [] }]);
}

run(async () => {
    const clients = await Promise.all(ports.slice(1).map(connect));
    await useEveryMethod(clients[0]);
    await clients[0].json.set('cart', '$.lines', {});
    let lines = 0;
    await acrossKill(clients, 30, async ({ json }) => {
        const line = lines++;
        await retry(() => json.set('cart', `$.lines.n${line}`, line));
    });
    const stored = await retry(() => clients[1].json.get('cart', { path: '$.lines.*' }));
    same(stored.sort((a, b) => a - b), [...Array(lines).keys()]);
});
