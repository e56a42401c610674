"""A bucket on loopback, whose answers a test can override."""

import base64
import hashlib
import http.server
import threading
from urllib.parse import parse_qsl, unquote, urlsplit

PAGE_KEYS = 2
# The request is executed, and the connection ends without a reply.
LOST_REPLY = "lost"


class Bucket(http.server.ThreadingHTTPServer):
    """`override` gets each request, and may return LOST_REPLY, or a status with the content of an error."""

    def __init__(self, context=None):
        super().__init__(("127.0.0.1", 0), Request)
        self.files, self.override, self.obeys_conditions = {}, lambda _request: None, True
        self.url = f"{'https' if context else 'http'}://127.0.0.1:{self.server_port}"
        if context:
            self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


def error(status, code, more=""):
    return status, f"<Error><Code>{code}</Code>{more}</Error>".encode()


class Request(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.has_checksum = self.headers["x-amz-checksum-sha256"] == base64.b64encode(hashlib.sha256(body).digest()).decode()
        overridden = self.server.override(self)
        status, content = overridden if isinstance(overridden, tuple) else self.execute(body)
        if overridden != LOST_REPLY:
            self.send_response(status)
            for name, value in {"Content-Length": len(content), "ETag": "0", "Last-Modified": self.date_time_string()}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(content)

    def execute(self, body):
        files, url = self.server.files, urlsplit(self.path)
        key = unquote(url.path).removeprefix("/backups/")
        if url.query:
            return 200, self.page(dict(parse_qsl(url.query))).encode()
        if self.command == "GET":
            return (200, files[key]) if key in files else error(404, "NoSuchKey")
        if self.command == "DELETE":
            files.pop(key, None)
            return 204, b""
        if key in files and self.headers["If-None-Match"] and self.server.obeys_conditions:
            return error(412, "PreconditionFailed")
        files[key] = body
        return 200, b""

    def page(self, query):
        files, after = self.server.files.copy(), query.get("continuation-token", query.get("start-after", ""))
        keys = sorted(key for key in files if key.startswith(query["prefix"]) and key > after)[:PAGE_KEYS]
        entry = "<Contents><Key>{}</Key><Size>{}</Size><LastModified>2000-01-01T00:00:00Z</LastModified></Contents>"
        more = f"<NextContinuationToken>{keys[-1]}</NextContinuationToken>" if len(keys) == PAGE_KEYS else ""
        return f"<ListBucketResult>{''.join(entry.format(key, len(files[key])) for key in keys)}{more}</ListBucketResult>"

    do_GET = do_PUT = do_DELETE = answer
