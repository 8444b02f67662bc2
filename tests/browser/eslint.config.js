/* SPDX-License-Identifier: Apache-2.0 */
import js from '@eslint/js';
import { defineConfig } from 'eslint/config';
import globals from 'globals';

const PARSE_MARKUP = ['innerHTML', 'outerHTML', 'insertAdjacentHTML', 'setHTMLUnsafe',
  'createContextualFragment', 'parseFromString', 'srcdoc', 'write', 'writeln'];

export default defineConfig([
  js.configs.recommended,
  {
    rules: {
      eqeqeq: 'error',
      'no-eval': 'error',
      'no-implied-eval': 'error',
      'no-new-func': 'error',
      'prefer-const': 'error',
    },
  },
  {
    files: ['src/http/dashboard/*.js'],
    languageOptions: { globals: globals.browser },
    rules: {
      'no-console': 'error',
      'no-restricted-properties': ['error',
        ...PARSE_MARKUP.map((property) => ({ property, message: 'Names must stay text; use h() from dom.js.' }))],
    },
  },
  { files: ['tests/browser/*.js'], languageOptions: { globals: globals.nodeBuiltin } },
]);
