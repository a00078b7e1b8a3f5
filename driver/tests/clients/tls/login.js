// ioredis and node-redis, as operations/test_users.py wants them.
import Redis from "ioredis";
import { createClient } from "redis";

const [library, way, url, username, password] = process.argv.slice(2);
const login = way === "url" ? {} : { username, password };
const protocol = way === "hello" ? 3 : 2;

const name = await {
  ioredis: () => new Redis(url, { ...login, protocol, retryStrategy: null }).acl("WHOAMI"),
  "node-redis": async () =>
    (await createClient({ url, ...login, RESP: protocol, socket: { reconnectStrategy: false } }).connect()).aclWhoAmI(),
}[library]();
process.stdout.write(name, () => process.exit(0));
