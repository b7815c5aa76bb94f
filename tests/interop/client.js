// Locks with a JavaScript library. Reads one command per line from standard input, and prints one line for each result.
// The tests in tests/extended/deploy/interop start it.
//
// client.js redlock PORT...    node-redlock 4 with ioredis
// client.js redlock-5 PORT...  node-redlock 5 with ioredis
"use strict";

const { existsSync } = require("node:fs");
const fs = require("node:fs/promises");
const path = require("node:path");
const readline = require("node:readline");
const { createRequire } = require("node:module");

// scripts/setup installs the packages in this directory.
const requireInstalled = createRequire(path.join(process.env.LOCK_TEST_NODE, "here.js"));
const Redis = requireInstalled("ioredis");

const [name, ...ports] = process.argv.slice(2);
const nodes = ports.map((port) => new Redis({ port: Number(port), host: "127.0.0.1" }));
const tryOnce = { retryCount: 0 };

const clients = {
  redlock(nodes) {
    const Redlock = requireInstalled("redlock");
    const redlock = new Redlock(nodes, tryOnce);
    return {
      acquire: (key, ttl) => redlock.lock(key, ttl),
      release: (lock) => lock.unlock(),
      isBusyError: (error) => error instanceof Redlock.LockError,
    };
  },
  "redlock-5"(nodes) {
    const { default: Redlock, ExecutionError } = requireInstalled("redlock-5");
    const redlock = new Redlock(nodes, { ...tryOnce, automaticExtensionThreshold: 0 });
    return {
      acquire: (key, ttl) => redlock.acquire([key], ttl),
      release: (lock) => lock.release(),
      isBusyError: (error) => error instanceof ExecutionError,
    };
  },
};
const client = clients[name](nodes);

const print = (line) => process.stdout.write(`${line}\n`);
const randomPause = (maxMillis) => new Promise((resolve) => setTimeout(resolve, Math.random() * maxMillis));

/** Returns undefined if another client has the lock. */
async function acquire(key, ttl) {
  try {
    return await client.acquire(key, ttl);
  } catch (error) {
    if (client.isBusyError(error)) return undefined;
    throw error;
  }
}

/** Returns false if the lock was lost before. */
async function release(lock) {
  try {
    await client.release(lock);
    return true;
  } catch (error) {
    if (client.isBusyError(error)) return false;
    throw error;
  }
}

/**
 * Increments one of several counters in a file, each time with the lock. Stops when the file `${file}.enough` exists.
 * If two clients had the lock at the same time, one of them would overwrite the counter of the other.
 */
async function count(key, ttl, file, index) {
  let increments = 0;
  let refused = 0;
  while (!existsSync(`${file}.enough`)) {
    const lock = await acquire(key, ttl);
    if (!lock) {
      refused += 1;
      await randomPause(20);
      continue;
    }
    const counters = (await fs.readFile(file, "utf8")).split(" ").map(Number);
    await randomPause(2);
    counters[index] += 1;
    increments += 1;
    await fs.writeFile(file, counters.join(" "));
    if (!(await release(lock))) throw new Error("the lock expired while it was held");
    await randomPause(4);
  }
  print(`counted ${increments} refused ${refused}`);
}

/**
 * Loads the Lua scripts of the library on a node.
 *
 * If a node does not know a script, the library sends the acquire again. The release can then arrive before this second
 * acquire, and the lock stays on the node until it expires.
 */
async function loadScripts(node) {
  const alone = clients[name]([node]);
  await alone.release(await alone.acquire(`scripts:${process.pid}`, 60_000));
}

async function main() {
  let lock;
  await Promise.all(nodes.map(loadScripts));
  print("ready");
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [command, key, ...rest] = line.split(" ");
    if (command === "acquire") {
      lock = await acquire(key, Number(rest[0]));
      print(lock ? "acquired" : "busy");
    } else if (command === "release") {
      print((await release(lock)) ? "released" : "not ours");
    } else if (command === "count") {
      const [ttl, file, index] = rest;
      await count(key, Number(ttl), file, Number(index));
    }
  }
  nodes.forEach((node) => node.disconnect());
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
