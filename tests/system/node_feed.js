// SPDX-License-Identifier: Apache-2.0
// node node_feed.js ioredis|node-redis STREAM PORT...: reads one stream of the change feed from
// the start, and prints each entry as a JSON line. After a failure, the reader sends the same id to
// the next server.
import { setTimeout as sleep } from 'node:timers/promises';

const [library, stream, ...ports] = process.argv.slice(2);
const TEMPORARY = /^(NOLEADER|NOQUORUM|STALE|LOADING|TRYAGAIN|CLUSTERDOWN) /;

// Each function returns a connection: read(cursor) gives an array of [id, changes].
const libraries = {
    async ioredis(port) {
        const { Redis } = await import('ioredis');
        const client = new Redis({ host: '127.0.0.1', port, retryStrategy: () => null });
        client.on('error', () => {}); // The command fails with the same error.
        return {
            close: () => client.disconnect(),
            async read(cursor) {
                const reply = await client.xread('COUNT', 100, 'BLOCK', 5000, 'STREAMS', stream, cursor);
                return (reply?.[0][1] ?? []).map(([id, fields]) => [id, fields[fields.indexOf('changes') + 1]]);
            },
        };
    },
    async 'node-redis'(port) {
        const { createClient } = await import('redis');
        const client = createClient({
            socket: { host: '127.0.0.1', port, reconnectStrategy: false },
        });
        client.on('error', () => {});
        await client.connect();
        return {
            close: () => client.isOpen && client.destroy(),
            async read(cursor) {
                const reply = await client.xRead({ key: stream, id: cursor }, { COUNT: 100, BLOCK: 5000 });
                return (reply?.[0].messages ?? []).map(({ id, message }) => [id, message.changes]);
            },
        };
    },
};

let cursor = '0';
for (let attempt = 0; ; attempt++) {
    let connection;
    try {
        connection = await libraries[library](Number(ports[attempt % ports.length]));
        for (;;) {
            for (const [id, changes] of await connection.read(cursor)) {
                console.log(JSON.stringify({ id, changes: JSON.parse(changes) }));
                cursor = id;
            }
        }
    } catch (e) {
        if (/^[A-Z]+ /.test(e.message) && !TEMPORARY.test(e.message)) throw e;
        connection?.close();
        await sleep(20);
    }
}
