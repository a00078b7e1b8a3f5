from common import URL, primary, produce, record
from huey import RedisHuey

huey = RedisHuey(url=URL) if URL else RedisHuey(connection_pool=primary().connection_pool)
job = huey.task()(record)

if __name__ == "__main__":
    produce(job)
