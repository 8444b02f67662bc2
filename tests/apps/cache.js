// SPDX-License-Identifier: Apache-2.0
// The client-side cache of node-redis answers reads by itself, and follows the writes through another server.
import assert from 'node:assert';
import { createClient } from 'redis';
import { host, ports, connections, connect, retry, until, acrossKill, run } from './outage.js';

run(async () => {
    const writer = connect(connections[2]);
    const reader = await createClient({
        socket: { host, port: ports[1] }, clientSideCache: { maxEntries: 100 } }).connect();
    const sees = (value) => until(async () => await reader.get('price') === value);
    let price = 0;
    await acrossKill([writer], 10, async () => {
        await retry(() => writer.set('price', ++price));
        await sees(`${price}`);
        await sees(`${price}`);
    });
    assert.ok(reader.clientSideCache.stats().hitCount >= 10);
    await retry(() => writer.pexpire('price', 50));
    await sees(null);
});
