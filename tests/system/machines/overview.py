"""The console's overview, as an administrator sees it in a browser."""

from collections.abc import Callable

from observed import eventually

from .cluster import Cluster, Machine

SIGN_IN = """
const field = document.querySelector('[name=token]');
if (field) { field.value = arguments[0]; field.form.requestSubmit(); }
return Boolean(field)"""
READ = """
const texts = (selector) => [...document.querySelectorAll(selector)].map(({ innerText }) => innerText);
return [texts('.health-state h2').join(), texts('.finding.warn, .finding.bad')]"""


class Overview:
    def __init__(self, browser: Callable, cluster: Cluster, through: Machine) -> None:
        self._browser = browser
        browser("url", url=f"{through.native_url}/ui/")
        eventually(lambda: self._run(SIGN_IN, cluster.admin_token))

    def _run(self, script: str, *arguments: str):
        return self._browser("execute/sync", script=script, args=arguments)

    def unmet(self, state: str, *words: str) -> list[str]:
        """Requires this state, and one problem that has all `words`, or else no problem."""
        shown, problems = self._run(READ)
        has_words = all(word in problem for problem in problems for word in words)
        if shown == state and has_words and len(problems) == (1 if words else 0):
            return []
        return [
            f"expected {state} with {words}, but the page shows: {self._run('return document.body.innerText')}"
        ]
