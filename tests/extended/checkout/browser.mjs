// Runs the browser code of the checkout's README with a stub of Stripe.js and scripted responses.

import assert from 'node:assert/strict';
import {readFileSync} from 'node:fs';
import {runInNewContext} from 'node:vm';

const readme = readFileSync(new URL('../../../examples/checkout/README.md', import.meta.url), 'utf8');
const code = readme.split('```js')[1].split('```')[0];

// Clicks the button once, and checks the requests and the last message.
async function check(responses, expected, stubs = {}) {
  const requests = [];
  let shown = '';
  await runInNewContext(`${code}; pay()`, {
    publishableKey: 'pk_test_1',
    sessionToken: '7',
    order: {id: 1, cents: 2500},
    show: message => { shown = message; },
    setTimeout: callback => callback(),
    fetch: async (path, {method, headers, body}) => {
      requests.push([method, path, headers.Authorization, body]);
      return responses[requests.length - 1]();
    },
    Stripe: () => ({
      elements: () => ({create: () => ({mount() {}}), submit: stubs.submit ?? (async () => ({}))}),
      createConfirmationToken: async () => ({confirmationToken: {id: 'ctoken_1'}}),
      handleNextAction: async () => ({paymentIntent: {}}),
      ...stubs,
    }),
  });
  assert.match(shown, expected);
  const pay = ['POST', '/orders/1/pay', 'Bearer 7', '{"confirmation_token":"ctoken_1"}'];
  const read = ['GET', '/orders/1', 'Bearer 7', undefined];
  assert.deepEqual(requests, responses.map((_, index) => index === 0 ? pay : read));
}

const reply = (code, status, fields) => () => Response.json({id: 1, cents: 2500, status, ...fields}, {status: code});
const failure = status => () => new Response('plain text', {status});
const throws = async () => { throw new Error('failed'); };
const paid = reply(200, 'paid');
const challenge = code => reply(code, 'authenticate', {client_secret: 'pi_1_secret'});

await check([paid], /is paid/);
await check([reply(402, 'declined', {message: 'No funds.'})], /No funds.*another card/);
await check([reply(409, 'unpaid')], /try again/);
await check([reply(410, 'canceled')], /place a new order/);
await check([challenge(202), paid], /is paid/);
await check([challenge(202), reply(200, 'unpaid')], /try again/);
await check([challenge(202), paid], /is paid/, {handleNextAction: throws});
await check(Array(21).fill(challenge(200)), /do not order again/);
for (const unknown of [reply(202, 'pending'), failure(429), failure(502), throws]) {
  await check([unknown, unknown, challenge(200), paid], /is paid/);
  await check(Array(21).fill(unknown), /do not order again/);
}
for (const status of [401, 404]) await check([failure(status)], /Sign in again/);
await check([failure(422)], /Reload the page/);

const error = async ({clientSecret = 'the form'} = {}) => ({error: {message: `Error in ${clientSecret}.`}});
await check([], /Error in the form/, {submit: error});
await check([], /Error in the form/, {createConfirmationToken: error});
await check([challenge(202)], /Error in pi_1_secret/, {handleNextAction: error});
