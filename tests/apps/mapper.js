// SPDX-License-Identifier: Apache-2.0
// Saves different versions of one entity with Redis OM on three servers concurrently. Every server must then return the same one of them.
import assert from 'node:assert';
import { createClient } from 'redis';
import { Repository, Schema, EntityId } from 'redis-om';
import { host, ports, tolerate, run } from './outage.js';

const schema = new Schema('album', {
    title: { type: 'string' },
    year: { type: 'number' },
    genres: { type: 'string[]' },
    studio: { type: 'point' },
});

function version(round, server) {
    const album = { title: `title ${server}`, genres: ['rock', ...Array(server).fill(`genre ${round}`)] };
    return server === 0 ? { ...album, year: round } : { ...album, studio: { longitude: server, latitude: round } };
}

run(async () => {
    const clients = await Promise.all(ports.map((port) => createClient({ socket: { host, port } }).on('error', tolerate).connect()));
    const repositories = clients.map((client) => new Repository(schema, client));
    for (let round = 0; round < 30; round++) {
        const id = String(round % 5);
        await Promise.all(repositories.map((repository, server) => repository.save(id, version(round, server))));
        assert.deepStrictEqual(await Promise.all(clients.map((client) => client.wait(2, 30000))), [2, 2, 2]);
        const fetched = await Promise.all(repositories.map((repository) => repository.fetch(id)));
        const winner = version(round, Number(fetched[0].title.at(-1)));
        for (const album of fetched) {
            assert.strictEqual(album[EntityId], id);
            assert.deepStrictEqual(Object.fromEntries(Object.entries(album)), winner);
        }
    }
});
