"""The web page of a lab node, and a headless Chromium that is driven through its DevTools pipe."""

import base64
import json
import os
import re
import select
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any, Self

from lab.machine import LabError, Machine, environment
from lab.node import Node, daemon_argv
from lab.waiting import wait_for

LIMIT_S = 120
FLAGS = (
    *("--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking"),
    *("--disable-component-update", "--disable-sync", "--hide-scrollbars", "--remote-debugging-pipe"),
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)
NO_BROWSER = "" if shutil.which("chromium") else "no chromium on PATH: scripts/setup browser"


def serve_page(node: Node) -> str:
    """Start `corolistener web` on a node, and return its address. It ends with the node.

    It keeps this machine's network namespace, so a browser here reaches it on loopback.
    """
    output = node.path("/var/log/web.out")
    with output.open("w") as file:
        argv = [
            "nsenter",
            "-t",
            str(node.init.pid),
            "-m",
            "-u",
            "-i",
            "-p",
            "--",
            "setsid",
            "-f",
            *daemon_argv("web", "--port", "0"),
        ]
        subprocess.run(argv, stdin=subprocess.DEVNULL, stdout=file, stderr=file, env=environment(), check=True)
    return wait_for(lambda: re.search(r"http://\S+(?=\n)", output.read_text()), f"the page of {node.name} is served")[0]


class Browser:
    """One tab. `complaints` collects the errors of scripts, and violations of the Content-Security-Policy.

    With `beside`, the browser is in the network of that machine, and its 127.0.0.1 is the machine's.
    """

    def __init__(self, beside: Machine | None = None) -> None:
        self._enter = ["nsenter", "-t", str(beside.init.pid), "-n"] if beside else []

    def __enter__(self) -> Self:
        if NO_BROWSER:
            raise LabError(NO_BROWSER)
        self._profile, self._read, self._number, self._session = tempfile.mkdtemp(), b"", 0, {}
        self.complaints: list[str] = []
        flags = [*FLAGS, f"--user-data-dir={self._profile}", *["--no-sandbox"] * (os.geteuid() == 0)]
        argv = [*self._enter, "sh", "-c", 'exec chromium "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1', "sh", *flags]
        self._process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        try:
            tab = self.call("Target.createTarget", url="about:blank")
            self._session = self.call("Target.attachToTarget", **tab, flatten=True)
            self.call("Runtime.enable")
            self.call("Log.enable")
            self.screen()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._process.stdin.close()  # Chromium ends with its pipe
        try:
            self._process.wait(20)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._process.stdout.close()
        shutil.rmtree(self._profile, ignore_errors=True)

    def call(self, method: str, **params: Any) -> Any:
        self._number += 1
        self._process.stdin.write(
            json.dumps({"id": self._number, "method": method, "params": params, **self._session}).encode() + b"\0"
        )
        while (message := self._next()).get("id") != self._number:
            about = message.get("params", {})
            if message.get("method") == "Runtime.exceptionThrown" or about.get("entry", {}).get("source") in (
                "security",
                "rendering",
            ):
                self.complaints.append(json.dumps(about))
        if "error" in message:
            raise LabError(f"{method}: {message['error']}")
        return message["result"]

    def _next(self) -> Any:
        while b"\0" not in self._read:
            ready = select.select([self._process.stdout], [], [], LIMIT_S)[0]
            if not (data := ready and self._process.stdout.read(1 << 20)):
                raise LabError("Chromium does not answer")
            self._read += data
        message, _, self._read = self._read.partition(b"\0")
        return json.loads(message)

    def screen(self, width: int = 1280, height: int = 800, dark: bool = False) -> None:
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)
        self.call(
            "Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": "dark" if dark else "light"}]
        )

    def value(self, script: str) -> Any:
        return self.call("Runtime.evaluate", expression=script, returnByValue=True)["result"].get("value")

    def open(self, address: str) -> None:
        self.value("window.left = true")
        self.call("Page.navigate", url=address)
        wait_for(lambda: self.value("!window.left && document.readyState == 'complete'"), f"{address} is loaded", LIMIT_S)

    def text(self, selector: str = "body") -> str:
        """Return the visible text of an element."""
        return self.value(f"document.querySelector({json.dumps(selector)})?.innerText") or ""

    def shows(self, *parts: str, within: str = "body") -> None:
        """Wait until all these texts are visible."""
        try:
            wait_for(lambda: all(each in self.text(within) for each in parts), f"the page shows {parts}", LIMIT_S, 0.3)
        except AssertionError:
            print(self.text())
            raise

    def click(self, selector: str) -> None:
        assert self.value(f"document.querySelector({json.dumps(selector)}).click(), true"), selector

    def fits(self) -> bool:
        """Return whether the page needs no scrolling to the side."""
        return self.value("document.documentElement.scrollWidth <= innerWidth")

    def photograph(self, path: Path) -> None:
        width, height = self.value("[innerWidth, Math.min(document.body.scrollHeight, 2400)]")
        clip = {"x": 0, "y": 0, "width": width, "height": height, "scale": 1}
        path.write_bytes(base64.b64decode(self.call("Page.captureScreenshot", clip=clip, captureBeyondViewport=True)["data"]))
