import asyncio

from arq.connections import RedisSettings, create_pool
from common import PRIMARY, SENTINELS, URL, produce, record


async def job(_context: dict, number: int) -> None:
    record(number)


class Worker:
    functions = (job,)
    redis_settings = (
        RedisSettings.from_dsn(URL) if URL else RedisSettings(SENTINELS, sentinel=True, sentinel_master=PRIMARY)
    )


if __name__ == "__main__":
    run = asyncio.new_event_loop().run_until_complete
    pool = run(create_pool(Worker.redis_settings))

    def enqueue(number: int) -> None:
        assert run(pool.enqueue_job("job", number)), "arq returns None if its transaction was aborted"

    produce(enqueue)
