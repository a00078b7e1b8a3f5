// node-redis in cluster mode, as survive.py describes it.
import { setTimeout as sleep } from "node:timers/promises";
import { createCluster } from "redis";

const [mode, port] = process.argv.slice(2);
const client = createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }] }).on("error", () => {});
await client.connect();
let running = true;
process.stdin.resume().on("end", () => (running = false));

async function work(_, number) {
  let acknowledged = 0;
  const complain = (error) => sleep(50, console.log("error", error.message));
  while (running) await client.incr(`counter:${mode}:${number}`).then(() => acknowledged++, complain);
  return `worker ${acknowledged} 0`;
}

console.log("ready");
console.log((await Promise.all(Array.from({ length: 16 }, work))).join("\n"));
client.destroy();
