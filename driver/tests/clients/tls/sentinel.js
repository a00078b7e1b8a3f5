// ioredis in Sentinel mode: sentinel.js PASSWORD PORT... Increments a counter for each line of its input.
import { createInterface } from "node:readline";
import Redis from "ioredis";

const [password, ...ports] = process.argv.slice(2);
const sentinels = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const client = new Redis({ sentinels, name: "shop", password, sentinelPassword: password, failoverDetector: true });
client.on("error", () => {});
for await (const _ of createInterface({ input: process.stdin })) console.log(await client.incr("n"));
client.disconnect();
