/* SPDX-License-Identifier: Apache-2.0 */
export default {
  extends: 'stylelint-config-standard',
  rules: {
    // The style sheet is ordered by component, and this rule compares unrelated components.
    'no-descending-specificity': null,
  },
};
