// Small programs on libraries for Node.js, each once for every port that is given. See failover.py.
const { once } = require("node:events");
const { createServer } = require("node:http");
const { setTimeout: sleep } = require("node:timers/promises");
const { createAdapter } = require("@socket.io/redis-adapter");
const Redis = require("ioredis");
const { RateLimiterRedis, RateLimiterRes } = require("rate-limiter-flexible");
const Redlock = require("redlock");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");

const [LIFETIME, LIMIT] = [1000, 5];
const ports = process.argv.slice(2).map(Number);
const connect = (port) => new Redis(port, "127.0.0.1").on("error", () => {});
const granted = {};
let heldUntil = 0;

function redlock(port) {
  const locks = new Redlock([connect(port)], { retryCount: 0 });
  return async () => {
    const ends = performance.now() + LIFETIME;
    const lock = await (await locks.lock("redlock", LIFETIME)).extend(LIFETIME);
    if (performance.now() < Math.min(heldUntil, ends)) console.log("broken redlock: held twice");
    heldUntil = ends;
    await sleep(20);
    heldUntil = 0;
    await lock.unlock();
    return true;
  };
}

function rateLimiterFlexible(port) {
  const limiter = new RateLimiterRedis({ storeClient: connect(port), points: LIMIT, duration: 3600 });
  return async () => {
    const user = Math.floor(performance.now() / 200);
    try {
      for (;;) {
        await limiter.consume(user);
        granted[user] = (granted[user] ?? 0) + 1;
        if (granted[user] > LIMIT) console.log(`broken rate-limiter-flexible: more than ${LIMIT}`);
      }
    } catch (refusal) {
      return refusal instanceof RateLimiterRes && granted[user] > 0;
    }
  };
}

// The browser is connected to one server. Another one must count that server, and reach the browser.
async function socketIo(port) {
  const adapter = (at) => createAdapter(connect(at), connect(at), { key: `io${port}`, requestsTimeout: 500 });
  const http = createServer().listen(0, "127.0.0.1");
  await once(http, "listening");
  new Server(http, { adapter: adapter(port) });
  const other = new Server({ adapter: adapter(ports.at(-1)) });
  io(`http://127.0.0.1:${http.address().port}`, { transports: ["websocket"] }).on("news", (n, ack) => ack(n + 1));
  return async () =>
    (await other.fetchSockets()).length === 1 && (await other.timeout(500).emitWithAck("news", 41))[0] === 42;
}

async function repeat(program, port) {
  const round = await program(port);
  for (; ; await sleep(30)) {
    const failed = (error) => console.log(`failed ${program.name} ${port}: ${error}`);
    if (await round().catch(failed)) console.log(`done ${program.name} ${port}`);
  }
}

// The adapter does not wait for its PUBLISH, which can fail with the leader.
process.on("unhandledRejection", (error) => console.log(`failed ${error}`));
for (const program of [redlock, rateLimiterFlexible, socketIo]) ports.forEach((port) => repeat(program, port));
