"""A user of the page "Cluster" in the real Cockpit of a host (layer "cockpit"), with a real mouse pointer."""

import base64
import json
from pathlib import Path
from typing import Any

from lab.host import Host
from lab.machine import LabError
from lab.page import LIMIT_S, Browser
from lab.waiting import wait_for

ADDRESS = "http://127.0.0.1:9090"
USER = "operator1"
PASSWORD = "a password of the lab"
# Returns the centre of an element in the whole window, if a click there would hit it.
CENTRE = """(element => {
    if (!element) return null;
    element.scrollIntoView({block: "center"});
    const box = element.getBoundingClientRect(), frame = window.frameElement.getBoundingClientRect();
    const x = box.x + box.width / 2, y = box.y + box.height / 2;
    return element.contains(document.elementFromPoint(x, y)) ? [frame.x + x, frame.y + y] : null;
})"""
CHOOSE = """((list, value) => {
    if (!list) return false;
    list.value = value;
    return list.dispatchEvent(new Event("change", {bubbles: true}));
})"""


def add_administrator(host: Host) -> None:
    """Add USER, who may use sudo."""
    host.run(["useradd", "--create-home", "--groups", "sudo", USER])
    host.run(["chpasswd"], input=f"{USER}:{PASSWORD}\n")


class Cockpit(Browser):
    """`text`, `shows` and `in_page` are about the current page. `value` is about Cockpit's own window around it."""

    def __init__(self, host: Host) -> None:
        super().__init__(beside=host)
        self._package = "corolistener"
        self._contexts: dict[str, int] = {}
        """The id of each frame's context for scripts."""

    def _next(self) -> Any:
        message = super()._next()
        if message.get("method") == "Runtime.executionContextCreated":
            context = message["params"]["context"]
            self._contexts[context["auxData"]["frameId"]] = context["id"]
        return message

    def in_page(self, script: str) -> Any:
        """Return the value of a script in the page's frame, or None while that is loading."""
        frames = [each["frame"] for each in self.call("Page.getFrameTree")["frameTree"].get("childFrames", ())]
        ours = next((each["id"] for each in frames if f"/{self._package}/" in each["url"]), None)
        if ours not in self._contexts:
            return None
        try:
            answer = self.call("Runtime.evaluate", expression=script, contextId=self._contexts[ours], returnByValue=True)
        except LabError as error:
            if "context" not in str(error):
                raise
            return None
        assert "exceptionDetails" not in answer, answer
        return answer["result"].get("value")

    def text(self, selector: str = "body") -> str:
        return self.in_page(f"document.querySelector({json.dumps(selector)})?.innerText") or ""

    def log_in(self, administrative: bool) -> None:
        self.open(f"{ADDRESS}/corolistener")
        wait_for(lambda: self.value("document.getElementById('login-user-input')?.offsetParent != null"), "Cockpit asks")
        self.value(f"""
            localStorage.setItem("superuser:{USER}", "{"any" if administrative else "none"}");
            localStorage.setItem("virtualization-disabled-ignored", "true");
            document.getElementById("login-user-input").value = "{USER}";
            document.getElementById("login-password-input").value = "{PASSWORD}";
            document.getElementById("login-button").click();
        """)

    def go_to(self, package: str) -> None:
        """Open another page of Cockpit, such as "machines"."""
        self._package = package
        self.open(f"{ADDRESS}/{package}")

    def fill_in(self, selector: str, text: str) -> None:
        self.press(selector)
        self.in_page("document.activeElement.select()")
        self.call("Input.insertText", text=text)

    def choose(self, selector: str, value: str) -> None:
        """Choose an option of a select element. The pointer cannot reach its list."""
        script = f"{CHOOSE}(document.querySelector({json.dumps(selector)}), {json.dumps(value)})"
        wait_for(lambda: self.in_page(script), f"{selector} is there", LIMIT_S, 0.2)

    def press(self, selector: str, clicks: int = 1) -> None:
        """Click an element of the page as soon as it is enabled, and nothing covers it."""
        script = f"{CENTRE}(document.querySelector({json.dumps(f'{selector}:not(:disabled, [aria-disabled=true])')}))"
        x, y = wait_for(lambda: self.in_page(script), f"{selector} can be clicked", LIMIT_S, 0.2)
        for count in range(1, clicks + 1):
            for kind in ("mousePressed", "mouseReleased"):
                self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=count)

    def type_key(self, key: str, code: int) -> None:
        for kind in ("keyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key=key, windowsVirtualKeyCode=code)

    def count_visible(self, selector: str) -> int:
        return self.in_page(f"[...document.querySelectorAll({json.dumps(selector)})].filter(e => e.checkVisibility()).length")

    def fits(self) -> bool:
        """Return whether neither the page nor its dialog needs scrolling to the side."""
        return self.in_page("[...document.querySelectorAll('html, dialog')].every(e => e.scrollWidth <= e.clientWidth)")

    def photograph(self, path: Path) -> None:
        path.write_bytes(base64.b64decode(self.call("Page.captureScreenshot")["data"]))
