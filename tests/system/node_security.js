// SPDX-License-Identifier: Apache-2.0
// The user and the TLS files of a Node.js test client, from the JSON in the variable CLIENT_SECURITY:
// {"user": NAME, "cacert": FILE, "cert": FILE, "key": FILE}. Every field is optional.
import fs from 'node:fs';

const { user, cacert, cert, key } = JSON.parse(process.env.CLIENT_SECURITY ?? '{}');
const read = (path) => path && fs.readFileSync(path);

export const username = user;
export const tls = cacert && { ca: read(cacert), cert: read(cert), key: read(key) };
