"""Mirrors in random arrangements, with writes at every site, lose no acknowledged write."""

import json
import subprocess
from dataclasses import dataclass

import pytest
import requests

from harness import Tenant, unique
from observed import eventually, json_lines
from sites import Sites
from test_mirror_property import LONG, seeded

# Each shape has the source and the target of its mirrors, as indexes of three places.
SHAPES = {
    "pair": [(0, 1)],
    "opposite pair": [(0, 1), (1, 0)],
    "ring": [(0, 1), (1, 2), (2, 0)],
    "chain": [(0, 1), (1, 2)],
    "one target": [(0, 1), (2, 1)],
}
DIRECTORIES = ["", "d/", "d/sub/", "e/"]
FOLDERS = ["", "", "sub/", "d/", "own/"]
PATTERNS = [
    (),
    (),
    ("--exclude", "own/"),
    ("--exclude", "*.tmp", "--exclude", "/sub/"),
    ("--include", "*.txt"),
]
# Ends the growth of a loop that copies a directory into itself.
DEPTH_LIMIT = ("--exclude", "/*/*/*/*/")


@dataclass(frozen=True)
class Place:
    """A directory, or a file, of the tenant that has the profile `site`."""

    site: str
    path: str

    def __truediv__(self, relative):
        return Place(self.site, self.path + relative)

    def __str__(self):
        return f"{self.site}:/{self.path}"


@dataclass(frozen=True)
class Route:
    source: Place
    target: Place
    patterns: tuple


class World:
    """Three tenants. `a` has a shared namespace, which `c` writes too. No two writes have the same content."""

    def __init__(self, sites, rng):
        self.sites, self.rng = sites, rng
        self.tenants = {"a": sites.source, "b": sites.target, "c": Tenant(sites.source.server)}
        for site, tenant in self.tenants.items():
            sites.save_profile(site, tenant)
        name = unique("lab")
        self.shared = Place("a", f"shared/{name}/")
        members = [{"tenant": self.tenants["c"].name, "permission": "editor"}]
        sites.source.native("POST", "namespaces", json={"path": f"/shared/{name}", "members": members})
        self.tenants["c"].native("POST", f"namespaces/{name}/join")
        self.routes, self.mirrors = [], {}
        # The last acknowledged content of each file.
        self.written = {}
        # The files that were equal to their source when they were fenced, and so follow it.
        self.following = set()
        # The contents that a user has replaced or deleted somewhere, or that an operator has given up.
        self.given_up = set()

    def request(self, method, file, data=None):
        is_member = file.path.startswith(self.shared.path) and self.rng.random() < 0.5
        key = self.tenants["c" if is_member else file.site]
        url = f"{key.server.native_url}/api/nfs/files/{file.path}"
        headers = {"Authorization": f"Bearer {key.token}"}
        response = requests.request(
            method, url, data=data, headers=headers, verify=key.server.verify, timeout=60
        )
        assert response.ok or response.status_code in (403, 404, 409), response.text
        return response

    def read(self, file):
        response = self.request("GET", file)
        return response.text if response.ok else None

    def pick_place(self, site):
        places = [Place(site, directory) for directory in DIRECTORIES]
        return self.rng.choice(places + [self.shared] * 2 * (site == "a"))

    def arrange(self, shape):
        """The mirrors of a loop may meet in one directory, or in directories that contain each other."""
        order = self.rng.sample(sorted(self.tenants), 3)
        places = [self.pick_place(site) for site in order]
        for ends in SHAPES[shape]:
            source, target = (
                places[end] if self.rng.random() < 0.8 else self.pick_place(order[end]) for end in ends
            )
            is_deeper = target.path.count("/") > source.path.count("/")
            self.routes.append(Route(source, target, self.rng.choice(PATTERNS) + DEPTH_LIMIT * is_deeper))

    def change(self, method="PUT"):
        route = self.rng.choice(self.routes)
        directory = self.rng.choice([route.source, route.target, self.pick_place(self.rng.choice("abc"))])
        name = self.rng.choice(["same", str(self.rng.randrange(1000))]) + self.rng.choice([".txt", ".tmp"])
        file = directory / (self.rng.choice(FOLDERS) + name)
        if method == "DELETE" and self.written:
            file = self.rng.choice(list(self.written))
        content = unique("content") if method == "PUT" else None
        previous = self.read(file)
        response = self.request(method, file, content)
        print(method, file, content, response.status_code)
        if response.ok:
            self.given_up.add(previous)
            self.following.discard(file)
            self.written[file] = content

    def failover(self, *words):
        """Returns whether the command has succeeded, and the files that it has listed."""
        child = self.sites.spawn("failover", *map(str, words), "--json", stdout=subprocess.PIPE)
        steps = [json.loads(line) for line in child.communicate()[0].splitlines()]
        print(*words, child.returncode, steps)
        return child.returncode == 0, [path for step in steps for path in step.get("paths", [])]

    def protect(self, route, *consent):
        """Starts the mirror, even if its target could not be fenced."""
        self.stop(route)
        for directory in route.source, route.target:
            if directory.path and directory != self.shared:
                self.request("PUT", directory)
        is_fenced, listed = self.failover(
            "protect", route.target, "--source", route.source, *route.patterns, *consent
        )
        if is_fenced:
            assert consent or not listed
            self.hand_over(route, listed)
        self.start(route)
        return is_fenced

    def hand_over(self, route, listed):
        for path in listed:
            self.given_up.add(self.read(route.target / path))
            self.written.pop(route.target / path, None)
        for file, content in self.written.items():
            is_inside = file.site == route.target.site and file.path.startswith(route.target.path)
            if is_inside and content == self.read(route.source / file.path.removeprefix(route.target.path)):
                self.following.add(file)

    def stop(self, route):
        if mirror := self.mirrors.pop(route, None):
            mirror.close()

    def start(self, route):
        """No flag is left that would make the mirror careful."""
        self.stop(route)
        flags = ("--delete", "--yes", "--accept-restored-source", *route.patterns)
        sides = (str(route.source), str(route.target))
        state = f"state-{self.routes.index(route)}.json"
        self.mirrors[route] = self.sites.follow(*flags, sides=sides, state=state, fence=False)

    def disturb(self):
        route = self.rng.choice(self.routes)
        event = self.rng.choice(["restart", "restart", "release", "protect", "protect with consent"])
        print(event, route)
        if event == "restart":
            self.start(route)
        elif event == "release":
            self.failover("release", route.target, "--yes")
        else:
            self.protect(route, *["--yes"] * (event != "protect"))

    def compare_everything(self):
        """Restarts each mirror, and waits until it has compared its directories or has refused to."""

        def has_compared(mirror):
            return mirror.child.poll() is not None or any(
                "status" in line for line in json_lines(mirror.stdout)
            )

        for route in self.routes:
            self.start(route)
            eventually(lambda route=route: has_compared(self.mirrors[route]))

    def lost(self):
        excused = {file for file in self.following if self.written.get(file) in self.given_up}
        expected = {
            file: content for file, content in self.written.items() if content and file not in excused
        }
        return [f"{file} {content}" for file, content in expected.items() if self.read(file) != content]


@pytest.fixture
def rng(request):
    return seeded(request)


def run(sites, rng, shapes, steps, crash=lambda: None):
    world = World(sites, rng)
    for shape in shapes:
        world.arrange(shape)
    first, *others = world.routes
    for _ in range(5):
        world.change()
    assert world.protect(first, "--yes")
    world.compare_everything()
    assert world.mirrors[first].child.poll() is None
    assert world.request("PUT", first.target / "probe.txt").status_code == 403
    for route in others:
        for _ in range(3):
            world.change()
        world.protect(route, *["--yes"] * (rng.random() < 0.7))
    for step in range(steps):
        if step == steps // 2:
            crash()
        if rng.random() < 0.15:
            world.disturb()
        else:
            world.change(rng.choices(["PUT", "DELETE"], weights=[6, 1])[0])
    world.compare_everything()
    assert any(world.written.values())
    assert world.lost() == []


@pytest.mark.parametrize("shape", SHAPES)
def test_no_acknowledged_write_disappears(sites, rng, shape):
    rng.seed(f"{rng.random()} {shape}")
    run(sites, rng, [shape], 40)


@pytest.mark.parametrize("worlds", [1, pytest.param(60, marks=LONG)])
def test_nor_with_several_shapes_and_a_store_that_crashes(new_server, server, tmp_path, rng, worlds):
    def crash():
        own.kill()
        own.restart()

    with new_server() as own:
        for number in range(worlds):
            directory = tmp_path / str(number)
            directory.mkdir()
            with Sites(own, server, directory) as sites:
                run(sites, rng, rng.sample(sorted(SHAPES), 2), 40 if worlds == 1 else 200, crash)
