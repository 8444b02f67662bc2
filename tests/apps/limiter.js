// SPDX-License-Identifier: Apache-2.0
// rate-limiter-flexible never lets more through than its limit; a request whose answer was lost may have used
// up a point.
import assert from 'node:assert';
import { RateLimiterRedis } from 'rate-limiter-flexible';
import { connections, connect, tolerate, acrossKill, run } from './outage.js';

const POINTS = 25;

run(async () => {
    const limiters = connections.map((options) => new RateLimiterRedis({
        storeClient: connect(options), points: POINTS, duration: 600 }));
    const passed = [0]; // of each visitor, who asks until it is refused
    let lost = limiters.length; // ioredis sends a request again without telling
    await acrossKill(limiters, 30, async (limiter) => {
        const visitor = passed.length - 1;
        try {
            await limiter.consume(visitor);
            passed[visitor]++;
        } catch (refusal) {
            if (refusal instanceof Error) {
                tolerate(refusal);
                lost++;
            } else {
                assert.ok(refusal.msBeforeNext > 0 && refusal.msBeforeNext <= 600000);
                passed[visitor + 1] ??= 0;
            }
        }
    });
    const refused = passed.slice(0, -1);
    assert.ok(refused.length >= 4 && passed.every((n) => n <= POINTS), `${passed}`);
    assert.ok(refused.reduce((sum, n) => sum + POINTS - n, 0) <= lost, `${passed}; ${lost} lost`);
    for (const visitor of refused.keys())
        await assert.rejects(limiters[0].consume(visitor), { remainingPoints: 0 });
});
