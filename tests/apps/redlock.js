// SPDX-License-Identifier: Apache-2.0
// node redlock.js redlock|redlock5: that release of Redlock excludes, whichever server each owner asks.
import assert from 'node:assert';
import { connections, connect, tolerate, retry, acrossKill, run } from './outage.js';

const { default: Redlock } = await import(process.argv[2]);

function locks(redis, retryCount) {
    const redlock = new Redlock([redis], { retryCount, retryDelay: 5, retryJitter: 5 });
    return redlock.on('error', (e) => { if (e.name !== 'ResourceLockedError') tolerate(e); });
}

const turns = []; // from when to when an owner could rely on the lock

// A lock whose answer was lost stays until its lease ends, so the lease is short.
async function takeTurn(redis) {
    const lock = await locks(redis, 5000).acquire(['turn', 'and more'], 1000);
    const from = Date.now();
    await retry(() => redis.set('owner', lock.value));
    turns.push({ from, to: Math.min(Date.now(), lock.expiration) });
    await locks(redis, 0).release(lock).catch(() => {});
}

async function end(one, other) {
    const [mine, theirs] = [locks(one, 0), locks(other, 0)];
    const first = await mine.acquire(['owned'], 5000);
    const began = Date.now();
    const lock = await mine.extend(first, 1000);
    await assert.rejects(theirs.release({ ...lock, value: 'another' }));
    await assert.rejects(theirs.acquire(['owned'], 5000));
    const next = await locks(other, 2000).acquire(['owned'], 5000);
    assert.ok(Date.now() - began > 990);
    await assert.rejects(mine.release(lock));
    await theirs.release(next);
    assert.strictEqual(await one.exists('owned'), 0);
}

run(async () => {
    const clients = connections.map(connect);
    const held = await locks(clients[0], 0).acquire(['held'], 100000);
    await acrossKill(clients, 6, takeTurn);
    const valid = turns.filter((t) => t.from <= t.to).sort((a, b) => a.from - b.from || a.to - b.to);
    assert.ok(valid.length >= 6);
    valid.slice(1).forEach((turn, i) => assert.ok(valid[i].to <= turn.from, 'two owners at once'));
    await assert.rejects(locks(clients[1], 0).acquire(['held'], 1000));
    await locks(clients[0], 0).release(held);
    await end(clients[1], clients[2]);
});
