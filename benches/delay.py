"""Links with a delay: a proxy that holds all bytes back for half a round trip in each direction."""

import contextlib
import multiprocessing
import queue
import socket
import threading
import time
from collections.abc import Iterator
from multiprocessing.sharedctypes import Synchronized

Piece = tuple[float, bytes]


def receive(source: socket.socket, pieces: queue.SimpleQueue[Piece], round_trip: "Synchronized[float]") -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 20):
            pieces.put((time.monotonic() + round_trip.value / 2, data))
    pieces.put((0, b""))


def deliver(pieces: queue.SimpleQueue[Piece], target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        for due, data in iter(pieces.get, (0, b"")):
            if (left := due - time.monotonic()) > 0:
                time.sleep(left)
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def serve(listener: socket.socket, port: int, round_trip: "Synchronized[float]") -> None:
    # Otherwise the kernel lets each sleep last 50 µs longer.
    with contextlib.suppress(OSError), open("/proc/self/timerslack_ns", "w") as slack:
        slack.write("1")
    while True:
        near, _ = listener.accept()
        try:
            far = socket.create_connection(("127.0.0.1", port))
        except OSError:
            near.close()
            continue
        for source, target in ((near, far), (far, near)):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            pieces: queue.SimpleQueue[Piece] = queue.SimpleQueue()
            threading.Thread(target=receive, args=(source, pieces, round_trip), daemon=True).start()
            threading.Thread(target=deliver, args=(pieces, target), daemon=True).start()


@contextlib.contextmanager
def proxy(port: int, round_trip: "Synchronized[float]") -> Iterator[int]:
    """Yields the port of a proxy for `port`. `round_trip` is in seconds, and may change at any time."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        process = multiprocessing.get_context("fork").Process(target=serve, args=(listener, port, round_trip))
        process.start()
        try:
            yield listener.getsockname()[1]
        finally:
            process.kill()
            process.join()
