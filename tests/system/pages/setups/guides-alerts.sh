# The reader's webhook, whose URL and secret replace the page's placeholders.
coproc { exec python -c '
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer

class Webhook(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response_only(204)
        self.end_headers()

server = TCPServer(("127.0.0.1", 0), Webhook)
print(server.server_address[1], flush=True)
server.serve_forever()
'; }
read -r port <&"${COPROC[0]}"

tessera() {
    secret=$(head -c 32 /dev/urandom | base64)
    sed -i.bak "s|^webhook = .*|webhook = 'http://127.0.0.1:$port'|; s|whsec_…|whsec_$secret|" alerts.toml
    command tessera "$@"
}
