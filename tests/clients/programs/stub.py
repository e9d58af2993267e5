"""Stands in for `leasewarden serve`, so that a program can cause a fault, and see what its client has sent.

It grants each lock at once, unless the stream's name begins with:

- `waits`: it grants the lock only on `GET /STREAM/grant`.
- `slow`: it answers the first report of progress only after `GET /STREAM/resume`. `/STREAM/begins` lists those reports.
- `once`: it grants only the first request.
- `silent`: the store fails twice, for longer than a client waits for a line. Then it grants the lock.
- `denied` or `wrong`: it refuses the first request with 401 or 400.
- `restarts`: a stopping server refuses the first request with a status, and the second with a line.
- `flaky` or `down`: `/acquire` finds a silent store twice, or always.

`GET /STREAM/stop` and `/STREAM/lose` end the latest leadership. `/STREAM/outcomes`, `/STREAM/progress`, `/STREAM/kinds`
and `/STREAM/bodies` list what the client has sent, with a comma after each.
`/STREAM/quit` ends the leadership as a stopping server does.
`/STREAM/extend` follows a stop with a longer term. So `remaining` shows that the client has read the stop.
"""

import json
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

Json = dict[str, object]

TERM: Json = {"sent_ms": 0, "token": 7, "valid_ms": 600_000, "instance": "me"}
SILENT: Json = {"status": 503, "code": "unknown", "detail": "the store is silent"}
STOPPING: Json = {"status": 503, "code": "stopping", "detail": "the server is stopping"}

latest: dict[str, Callable[[Json], None]] = {}
seen: defaultdict[tuple[str, str], list[str]] = defaultdict(list)


class Stub(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        _, stream, action = self.path.split("/")
        if action == "stop":
            latest[stream]({"event": "stopping", **TERM})
        elif action == "extend":
            latest[stream]({"event": "stopping", **TERM, "valid_ms": 1_200_000})
        elif action == "quit":
            latest[stream]({"event": "ended", **STOPPING})
        elif action == "resume":
            seen[stream, "resumed"].append("")
        elif action == "grant":
            latest[stream]({"event": "leading", **TERM})
        elif action == "lose":
            latest[stream]({"event": "ended", "status": 409, "code": "expired", "detail": "too late"})
        self.answer(200, "".join(f"{each}," for each in seen[stream, action]))

    def do_POST(self) -> None:
        *_, name, action = self.path.split("/")
        # bash encodes each byte.
        stream = bytes.fromhex(name.replace("%", "")).decode() if "%" in name else name
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if action in ("lead", "acquire"):
            seen[stream, "bodies"].append(" ".join(f"{key}={body[key]}" for key in sorted(body) if key != "instance"))
            seen[stream, "kinds"].append(self.headers.get("Leasewarden-Kind", "none"))
        elif "age_ms" in body:
            seen[stream, "progress"].append("")
        elif action == "progress":
            seen[stream, "begins"].append("")
            while stream.startswith("slow") and not seen[stream, "resumed"]:
                time.sleep(0.02)
        elif action in ("outcome", "end"):
            seen[stream, "outcomes"].append(f"{body['outcome']} {body.get('message', '')}".strip())
        tries = len(seen[stream, "bodies"])
        if action == "acquire" and (stream.startswith("down") or (stream.startswith("flaky") and tries <= 2)):
            self.answer(503, compact(SILENT))
        elif action != "lead":
            self.answer(200, compact(TERM))
        elif tries == 1 and stream.startswith(("denied", "wrong")):
            status = 401 if stream.startswith("denied") else 400
            self.answer(status, compact({"status": status, "code": "refused", "detail": "refused"}))
        elif tries == 1 and stream.startswith("restarts"):
            self.answer(503, compact(STOPPING))
        elif tries == 2 and stream.startswith("restarts"):
            self.answer(200, compact({"event": "ended", **STOPPING}) + "\n")
        else:
            with suppress(OSError):
                self.lead(stream, {"progress_ms": 100} if "watchdog_ms" in body else {})

    def lead(self, stream: str, watchdog: Json) -> None:
        is_taken = stream.startswith("once") and stream in latest
        self.begin(200, "Transfer-Encoding", "chunked")
        latest[stream] = self.line
        self.line({"event": "waiting"})
        for second in range(17 if stream.startswith("silent") else 0):
            problem = {"detail": f'the store of "{stream}" is silent: {"z" * second}'}
            self.line({"event": "waiting", **({} if second == 8 else problem)})
            time.sleep(1)
        if not is_taken and not stream.startswith("waits"):
            self.line({"event": "leading", **TERM, **watchdog})
        self.rfile.read(1)

    def line(self, fields: Json) -> None:
        text = compact(fields)
        self.wfile.write(f"{len(text) + 1:x}\r\n{text}\n\r\n".encode())

    def answer(self, status: int, text: str) -> None:
        self.begin(status, "Content-Length", str(len(text)))
        self.wfile.write(text.encode())

    def begin(self, status: int, header: str, value: str) -> None:
        self.send_response_only(status)
        self.send_header(header, value)
        self.send_header("Connection", "close")
        self.end_headers()


class Server(ThreadingHTTPServer):
    request_queue_size = 128


def compact(fields: Json) -> str:
    return json.dumps(fields, separators=(",", ":"))


server = Server(("127.0.0.1", 0), Stub)
print(f"listens at http://127.0.0.1:{server.server_port}")
server.serve_forever()
