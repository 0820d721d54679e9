"""A mail server that keeps what it takes, on 127.0.0.1.

Usage: server.py PORT DIRECTORY. Each mail that was taken is a line of JSON in DIRECTORY/mails.jsonl. While there is a file
DIRECTORY/reply, every recipient gets its first line for an answer, once as many mails were taken as its second line says. While
there is a file DIRECTORY/conduct, its JSON says what is done otherwise with a mail, and DIRECTORY/mishandled gets a byte for each.
With DIRECTORY/tls/server.pem and server.key, it takes no mail before STARTTLS.
"""

import asyncio
import json
import os
import ssl
import sys

from aiosmtpd.controller import Controller


class Keeper:
    def __init__(self, directory):
        self.mails = os.path.join(directory, "mails.jsonl")
        self.reply = os.path.join(directory, "reply")
        self.conduct = os.path.join(directory, "conduct")
        self.mishandled = os.path.join(directory, "mishandled")

    def conduct_at(self, step):
        try:
            with open(self.conduct, encoding="utf-8") as file:
                conduct = json.load(file)
        except FileNotFoundError:
            return {}
        if conduct["step"] != step:
            return {}
        with open(self.mishandled, "ab") as file:
            file.write(b".")
        return conduct

    async def handle_RCPT(self, server, session, envelope, address, options):
        await asyncio.sleep(self.conduct_at("RCPT").get("seconds", 0))
        try:
            with open(self.reply, encoding="utf-8") as file:
                reply, after = file.readline().strip(), int(file.readline() or 0)
            if self.taken() >= after:
                return reply
        except FileNotFoundError:
            pass
        envelope.rcpt_tos.append(address)
        return "250 OK"

    def taken(self):
        if not os.path.exists(self.mails):
            return 0
        with open(self.mails, encoding="utf-8") as file:
            return sum(1 for _ in file)

    async def handle_DATA(self, server, session, envelope):
        conduct = self.conduct_at("DATA")
        seconds = conduct.get("seconds", 0)
        if "refusal" in conduct:
            await asyncio.sleep(seconds)
            return conduct["refusal"]
        mail = {
            "from": envelope.mail_from,
            "to": envelope.rcpt_tos,
            "content": envelope.content.decode("utf-8", "replace"),
            "answered_after": seconds,
        }
        with open(self.mails, "a", encoding="utf-8") as file:
            file.write(json.dumps(mail) + "\n")
            file.flush()
            os.fsync(file.fileno())
        if seconds is None:
            server.transport.abort()
        else:
            await asyncio.sleep(seconds)
        return "250 kept"


async def main():
    port, directory = int(sys.argv[1]), sys.argv[2]
    certificate, tls = os.path.join(directory, "tls", "server.pem"), None
    if os.path.exists(certificate):
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(certificate, os.path.join(directory, "tls", "server.key"))
    factory = Controller(Keeper(directory), hostname="127.0.0.1", port=port, tls_context=tls, require_starttls=bool(tls)).factory
    server = await asyncio.get_running_loop().create_server(factory, "127.0.0.1", port)
    async with server:
        await server.serve_forever()


asyncio.run(main())
