import dramatiq
from common import URL, primary, produce, record
from dramatiq.brokers.redis import RedisBroker

dramatiq.set_broker(RedisBroker(url=URL) if URL else RedisBroker(client=primary()))
job = dramatiq.actor(record)

if __name__ == "__main__":
    produce(job.send)
