"""Small programs on Python libraries, each once for every port that is given. See failover.py."""

import asyncio
import collections
import contextlib
import logging
import os
import queue
import sys
import threading
import time
import uuid
from collections.abc import Callable

import aiocache.lock
import celery
import django.conf
import django_redis.cache
import dogpile.cache
import flask
import flask_limiter
import redis
import redlock
import socketio
import werkzeug.serving

LIFETIME, LIMIT = 1, 5
Round = Callable[[], object]

holders: dict[str, float] = {}
granted: collections.Counter = collections.Counter()


def say(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def url(port: int) -> str:
    return f"redis://127.0.0.1:{port}/0"


def hold(name: str, acquire: Round, release: Round) -> bool:
    """A holder counts only while its lock must still live. A lock that is taken again so soon was released."""
    begun = time.monotonic()
    for _ in range(2):
        asked = time.monotonic()
        if not acquire():
            return False
        if time.monotonic() < min(holders.get(name, 0), asked + LIFETIME):
            say(f"broken {name}: held twice")
        holders[name] = asked + LIFETIME
        time.sleep(0.02)
        holders.pop(name, None)
        release()
    return time.monotonic() < begun + LIFETIME


def grant(what: str, most: int) -> None:
    granted[what] += 1
    if granted[what] > most:
        say(f"broken {what}: more than {most}")


def redis_py(port: int) -> Round:
    lock = redis.Redis.from_url(url(port)).lock("redis-py", LIFETIME, blocking=False)
    return lambda: hold("redis-py", lambda: lock.acquire() and lock.reacquire(), lock.release)


def redlock_py(port: int) -> Round:
    lock = redlock.RedLock("redlock-py", [{"url": url(port)}], retry_times=1, retry_delay=10, ttl=1000 * LIFETIME)
    return lambda: hold("redlock-py", lock.acquire, lock.release)


def django_cache(port: int) -> Round:
    cache = django_redis.cache.RedisCache(url(port), {})
    lock = cache.lock("django", timeout=LIFETIME)
    cache.add("visits", 0, None)
    return lambda: cache.incr("visits") and hold("django", lambda: lock.acquire(blocking=False), lock.release)


def dogpile_cache(port: int) -> Round:
    arguments = {"url": url(port), "distributed_lock": True, "lock_timeout": LIFETIME, "thread_local_lock": False}
    region = dogpile.cache.make_region().configure("dogpile.cache.redis", expiration_time=0.01, arguments=arguments)
    lock = region.backend.get_mutex("dogpile")
    return lambda: region.get_or_create("now", time.time) and hold("dogpile", lambda: lock.acquire(False), lock.release)


def aio_cache(port: int) -> Round:
    """Its RedLock lets other processes pass by design, so its OptimisticLock is the one that is judged."""
    cache, loop = aiocache.RedisCache(endpoint="127.0.0.1", port=port), asyncio.new_event_loop()
    with contextlib.suppress(ValueError):
        loop.run_until_complete(cache.add("aiocache", "first"))

    async def once() -> bool:
        name = uuid.uuid4().hex
        async with aiocache.lock.RedLock(cache, name, 60), aiocache.lock.OptimisticLock(cache, "aiocache") as lock:
            old = await cache.get("aiocache")
            await lock.cas(name)
            grant(f"aiocache {old}", 1)
        return not await cache.exists(f"{name}-lock")

    return lambda: loop.run_until_complete(once())


def flask_limit(port: int) -> Round:
    app = flask.Flask("limited")
    limiter = flask_limiter.Limiter(lambda: flask.request.args["user"], app=app, storage_uri=url(port))
    app.route("/")(limiter.limit(f"{LIMIT}/hour")(lambda: "ok"))

    def once() -> bool:
        user = int(time.monotonic() * 5)
        while (status := app.test_client().get(f"/?user={user}").status_code) == 200:
            grant(f"flask-limiter {user}", LIMIT)
        return status == 429 and granted[f"flask-limiter {user}"] > 0

    return once


def celery_results(port: int) -> Round:
    caller, worker = (celery.Celery(broker="memory://", backend=url(port)) for _ in range(2))
    backend = worker.backend

    def once() -> bool:
        result = caller.AsyncResult(task := uuid.uuid4().hex)
        threading.Timer(0.03, backend.mark_as_done, [task, 42]).start()
        return result.get(timeout=0.9) == 42

    return once


def python_socketio(port: int) -> Round:
    server = socketio.Server(async_mode="threading", client_manager=socketio.RedisManager(url(port), f"io{port}"))
    http = werkzeug.serving.make_server("127.0.0.1", 0, socketio.WSGIApp(server), threaded=True)
    threading.Thread(target=http.serve_forever).start()
    browser, heard = socketio.Client(handle_sigint=False), queue.Queue()
    browser.on("news", heard.put)
    browser.connect(f"http://127.0.0.1:{http.port}", transports=["websocket"], wait_timeout=30)
    emitter = socketio.RedisManager(url(int(sys.argv[-1])), f"io{port}", write_only=True)

    def once() -> bool:
        emitter.emit("news", text := uuid.uuid4().hex)
        return text in iter(lambda: heard.get(timeout=0.5), None)

    return once


def repeat(name: str, port: int, once: Round) -> None:
    while True:
        try:
            if once():
                say(f"done {name} {port}")
        except Exception as error:
            say(f"failed {name} {port}: {error!r:.200}")
        time.sleep(0.03)


logging.disable()
django.conf.settings.configure()
PROGRAMS = redis_py, redlock_py, django_cache, dogpile_cache, aio_cache, flask_limit, celery_results, python_socketio
for each in [(program.__name__, port, program(port)) for program in PROGRAMS for port in map(int, sys.argv[1:])]:
    threading.Thread(target=repeat, args=each).start()
threading.Event().wait()
