// Prints the commands a second of 64 tasks that share one connection of ioredis. Half of them are reads.
const Redis = require("../driver/tests/queues/node_modules/ioredis");

const [port, seconds, batches] = process.argv.slice(2).map(Number);
const redis = new Redis({ host: "127.0.0.1", port, enableAutoPipelining: batches === 1 });
const value = "x".repeat(100);

async function rate(seconds) {
  const began = performance.now();
  let done = 0;
  const task = async () => {
    for (; performance.now() - began < seconds * 1000; done++) {
      const key = `key:${Math.floor(Math.random() * 100000)}`;
      await (Math.random() < 0.5 ? redis.get(key) : redis.set(key, value));
    }
  };
  await Promise.all(Array.from({ length: 64 }, task));
  return (done * 1000) / (performance.now() - began);
}

// The first second lets Node compile the client.
rate(1)
  .then(() => rate(seconds))
  .then((rate) => {
    console.log(rate);
    redis.disconnect();
  });
