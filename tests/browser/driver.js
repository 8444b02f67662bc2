/* SPDX-License-Identifier: Apache-2.0 */
/* Controls Chromium for browser.py, because Debian has no Playwright for Python. Each line of
 * standard input is a JSON array with the name of a function and its arguments. Each line of
 * standard output has the result or the error. The argument is the path of Chromium. */

import { createInterface } from 'node:readline';

import axe from 'axe-core';
import { chromium } from 'playwright-core';

const browser = await chromium.launch({
  executablePath: process.argv[2],
  args: [
    '--disable-background-networking', '--disable-component-update', '--disable-sync', '--disable-quic',
    '--disable-gpu', '--disable-lcd-text', '--no-proxy-server',
    // Chromium treats 127.0.0.1 as secure. Under the name sennit.test, the same server is an ordinary
    // http:// origin. No other name resolves.
    '--host-resolver-rules=MAP sennit.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
  ],
});
let page;
let problems = [];
let requests = [];

const functions = {
  /** Replaces the page with an empty page that has these options of browser.newContext(). */
  async reset(options) {
    await page?.context().close();
    page = await (await browser.newContext(options)).newPage();
    [problems, requests] = [[], []];
    // Chromium reports violations of the Content-Security-Policy as console errors.
    page.on('console', (message) => ['error', 'warning'].includes(message.type()) && problems.push(message.text()));
    page.on('pageerror', (error) => problems.push(error.stack));
    page.on('dialog', (dialog) => problems.push(`dialog: ${dialog.message()}`) && dialog.dismiss());
    page.on('request', (request) => requests.push(request.url()));
  },
  /** Calls a method of Playwright's Page. */
  async page(method, ...args) {
    const result = await page[method](...args);
    return method === 'evaluate' ? result : null;
  },
  press: (key) => page.keyboard.press(key),
  problems: () => problems,
  requests: () => requests,
  /** Returns the accessibility violations that axe-core finds. */
  async axe() {
    await page.evaluate(axe.source);
    const { violations } = await page.evaluate('axe.run({ preload: false, resultTypes: ["violations"] })');
    return violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html}: ${node.failureSummary}`));
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [name, ...args] = JSON.parse(line);
  try {
    console.log(JSON.stringify({ result: await functions[name](...args) ?? null }));
  } catch (error) {
    console.log(JSON.stringify({ error: error.message }));
  }
}
await browser.close();
