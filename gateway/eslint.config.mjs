// Lints the console. The type checker (tsconfig.json) finds undefined names.

import { createRequire } from 'node:module';

// ESLint is installed outside the source tree (scripts/lint-console.sh).
const { builtinRules } = createRequire(import.meta.url)(
  `${process.env.HAY_LINTERS}/lib/node_modules/eslint/lib/unsupported-api.js`,
);
const recommended = [...builtinRules].filter(([, rule]) => rule.meta.docs.recommended);

const MARKUP = '/^(innerHTML|outerHTML|insertAdjacentHTML|dangerouslySetInnerHTML|srcdoc|createObjectURL)$/';

export default [
  { ignores: ['**/third-party/', 'page/'] },
  {
    rules: {
      ...Object.fromEntries(recommended.map(([name]) => [name, 'error'])),
      'no-undef': 'off',
      eqeqeq: 'error',
      'no-eval': 'error',
      'no-var': 'error',
      'prefer-const': 'error',
      'max-lines': ['error', 400],
      'no-restricted-syntax': [
        'error',
        { selector: `Identifier[name=${MARKUP}]`, message: 'Stored text must never become a document in this origin.' },
      ],
    },
  },
];
