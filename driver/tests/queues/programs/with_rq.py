from common import PRIMARY, SENTINELS, URL, primary, produce, record
from redis import Redis
from rq import Queue

# The worker reads these two settings.
REDIS_URL = URL
SENTINEL = {"INSTANCES": SENTINELS, "MASTER_NAME": PRIMARY}

if __name__ == "__main__":
    queue = Queue(connection=Redis.from_url(URL) if URL else primary())
    produce(lambda number: queue.enqueue(record, number))
