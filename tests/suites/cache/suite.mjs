// Runs tests of http-cache-tests, and prints their results as JSON: node suite.mjs SUITE_DIRECTORY URL [ID...]
//
// Without ids, it runs the required and optimal tests for shared caches. The tests that they depend on always run too.
import { createRequire } from 'node:module'

const [directory, url, ...ids] = process.argv.slice(2)
const fetch = createRequire(`${directory}/`)('node-fetch')
const { runTests, getResults } = await import(`${directory}/client/runner.mjs`)
const { default: groups } = await import(`${directory}/tests/index.mjs`)

const all = groups.flatMap(group => group.tests).filter(test => !test.browser_only)
const selected = all.filter(test => (ids.length > 0 ? ids.includes(test.id) : test.kind !== 'check'))
const withDependencies = test => [test, ...all.filter(other => test.depends_on?.includes(other.id)).flatMap(withDependencies)]
await runTests([{ tests: [...new Set(selected.flatMap(withDependencies))] }], fetch, false, url)

const results = getResults()
const outcome = test => {
  const failed = withDependencies(test).find(({ id }) => results[id] !== true)
  return { kind: test.kind ?? 'required', error: failed ? `${failed.id}: ${results[failed.id]}` : null }
}
console.log(JSON.stringify(Object.fromEntries(selected.map(test => [test.id, outcome(test)]))))
