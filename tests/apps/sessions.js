// SPDX-License-Identifier: Apache-2.0
// express-session with connect-redis on two web servers: a cart that is filled at both in turn loses nothing,
// and a logout at one holds at the other.
import assert from 'node:assert';
import { once } from 'node:events';
import { RedisStore } from 'connect-redis';
import express from 'express';
import session from 'express-session';
import { createClient } from 'redis';
import { host, ports, tolerate, retry, acrossKill, run } from './outage.js';

async function shop(port) {
    const client = await createClient({ socket: { host, port } }).on('error', tolerate).connect();
    const store = new RedisStore({ client });
    const server = express()
        .use(session({ store, secret: 'test', resave: false, saveUninitialized: false }))
        .post('/add/:item', (req, res, next) => {
            req.session.cart = [...new Set(req.session.cart).add(Number(req.params.item))];
            req.session.save((error) => (error ? next(error) : res.json(req.session.cart)));
        })
        .post('/logout', (req, res, next) => req.session.destroy((e) => (e ? next(e) : res.json([]))))
        .use((error, req, res, _next) => res.headersSent || res.status(503).send(error.message))
        .listen(0, host);
    await once(server, 'listening');
    return { store, url: `http://${host}:${server.address().port}` };
}

async function post(user, { url }, path) {
    const response = await fetch(url + path, { method: 'POST', headers: { cookie: user.cookie } });
    if (!response.ok) throw new Error(await response.text());
    user.cookie ||= response.headers.get('set-cookie').split(';')[0];
    return response.json();
}

run(async () => {
    const shops = await Promise.all(ports.slice(1).map(shop));
    const users = Array.from({ length: 4 }, () => ({ cookie: '', cart: [] }));
    await acrossKill(users, 10, async (user) => {
        const item = user.cart.length;
        user.cart.push(item);
        assert.deepStrictEqual(await retry(() => post(user, shops[item % 2], `/add/${item}`)), user.cart);
    });
    assert.strictEqual(await shops[0].store.length(), users.length);
    await post(users[0], shops[0], '/logout');
    assert.deepStrictEqual(await post(users[0], shops[1], '/add/7'), [7]);
});
