// harness.py says how this is run. The benchmark sets PARALLEL, and the test of shards CLUSTER.
const { openSync, writeSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");
const { Cluster } = require("ioredis");

const { REDIS_URL: url, SENTINELS, CLUSTER, PARALLEL = 1 } = process.env;
const sentinels = SENTINELS.split(" ").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const prefix = CLUSTER ? "{bull}" : "bull";
const connection = CLUSTER ? new Cluster([CLUSTER]) : url ? { url } : { sentinels, name: "jobs" };
const jobs = openSync("jobs", "a");
const record = (number) => void writeSync(jobs, `${number}\n`);
const complain = (what) => (...details) => console.log(`error: ${what}: ${details.join(" ")}`);
const several = (start) => Array.from({ length: Number(PARALLEL) }, start);

function work() {
  const worker = new Worker("jobs", async (job) => record(job.data.number), { connection, prefix });
  for (const event of ["error", "failed", "stalled"]) worker.on(event, complain(event));
}

async function produce() {
  const queue = new Queue("jobs", { connection, prefix }).on("error", complain("queue"));
  const add = (number) => queue.add("job", { number }).then(() => record(number));
  for await (const line of createInterface(process.stdin)) {
    let [next, end, step] = line.split(" ").map(Number);
    const loop = async () => {
      while (next < end) {
        const number = next;
        next += step;
        await add(number).catch((error) => sleep(100, complain(`job ${number}`)(error)));
      }
    };
    await Promise.all(several(loop));
  }
  await queue.close();
}

if (process.argv[2] === "work") several(work);
else produce();
