# SPDX-License-Identifier: Apache-2.0
"""A model of a JSON document, and random commands whose replies it predicts.

    model = Document("key")
    command, reply = model.random_write(rng)    # The model has applied the command.
"""
import copy
import json
import re

NAMES = ("a", "b", "c", "", "é", 'two "words"', "n" * 1500)
STEP = re.compile(r'\.(\w+)|\[(\d+|"(?:[^"\\]|\\.)*")\]')
ABSENT = object()


def dumps(value):
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode()


def path_of(steps):
    return b"$" + b"".join(b"[%s]" % dumps(step) for step in steps)


def apply_change(holder, change):
    """Applies a change of the feed to the document holder[0]."""
    *steps, last = [0] + [name or json.loads(other) for name, other in STEP.findall(change["path"])]
    for step in steps:
        holder = holder[step]
    if change["op"] == "json_set":
        holder[last] = json.loads(change["value"])
    elif change["op"] == "json_insert":
        assert isinstance(holder, list) and last <= len(holder), change
        holder[last:last] = json.loads(change["value"])
    else:
        for _ in range(change.get("count", 1)):
            del holder[last]


def random_value(rng, depth=2):
    kind = rng.randrange(10 if depth > 0 else 5)
    if kind >= 8:
        return [random_value(rng, depth - 1) for _ in range(rng.randrange(5))]
    if kind >= 5:
        return {name: random_value(rng, depth - 1) for name in rng.sample(NAMES, rng.randrange(5))}
    return (None, rng.random() < 0.5, rng.choice((0, -7, 2**53 + 1)), rng.randrange(99) + 0.5,
            rng.choice(("", "ü\n", "s" * 1020)))[kind]


def merge(target, patch):
    if not isinstance(patch, dict):
        return patch
    target = target if isinstance(target, dict) else {}
    for name, value in patch.items():
        if value is None:
            target.pop(name, None)
        else:
            target[name] = merge(target.get(name), value)
    return target


class Document:
    def __init__(self, key):
        self.key, self.holder = key, [ABSENT]

    @property
    def text(self):
        return None if self.holder[0] is ABSENT else dumps(self.holder[0])

    def random_node(self, rng):
        """Returns the container of a node, the node's step in it, and the node's path."""
        container, steps = self.holder, [0]
        while isinstance(node := container[steps[-1]], (dict, list)) and node and \
                rng.random() < (0.6 if steps[1:] else 0.9):
            container = node
            steps.append(rng.choice(list(node) if isinstance(node, dict) else range(len(node))))
        return container, steps[-1], path_of(steps[1:])

    def random_write(self, rng):
        if self.holder[0] is ABSENT:
            self.holder[0] = {name: random_value(rng) for name in NAMES}
            return ("JSON.SET", self.key, "$", self.text), "OK"
        container, step, path = self.random_node(rng)
        name, *args, reply = self.edit(rng, container, step, path)
        return (f"JSON.{name}", self.key, *args), reply

    def edit(self, rng, container, step, path):
        node, value, choice = container[step], random_value(rng), rng.random()
        if choice < 0.1:
            container[step] = value
            return "SET", path, dumps(value), "OK"
        if choice < 0.15 and container is not self.holder:
            del container[step]
            return "DEL", path, 1
        if choice < 0.25 and value is not None:
            container[step] = merge(node, copy.deepcopy(value))
            return "MERGE", path, dumps(value), "OK"
        if isinstance(node, dict):
            name = rng.choice(NAMES)
            node[name] = value
            return "SET", path + path_of([name])[1:], dumps(value), "OK"
        if isinstance(node, list):
            return self.edit_array(rng, node, path)
        if isinstance(node, bool):
            container[step] = not node
            return "TOGGLE", path, [int(not node)]
        if isinstance(node, str):
            container[step] += "+é"
            return "STRAPPEND", path, '"+é"', [len(container[step].encode())]
        if node is None:
            return "CLEAR", path, 0
        container[step] += 3
        return "NUMINCRBY", path, 3, dumps([node + 3])

    @staticmethod
    def edit_array(rng, array, path):
        index, choice = rng.randint(0, len(array)), rng.random()
        values = [random_value(rng, 1) for _ in range(rng.randint(1, 3))]
        if choice < 0.15 and index < len(array):
            return "ARRPOP", path, index, [dumps(array.pop(index))]
        if choice < 0.25:
            array[:] = array[index // 2:index + 1]
            return "ARRTRIM", path, index // 2, index, [len(array)]
        if choice < 0.3:
            count = len(array[::2])
            del array[::2]
            return "DEL", path + b"[::2]", count
        if choice < 0.5:
            array += values
            return "ARRAPPEND", path, *map(dumps, values), [len(array)]
        array[index:index] = values
        return "ARRINSERT", path, index, *map(dumps, values), [len(array)]
