"""Puts numbers into the cache, and prints those that it reads back."""

import itertools
import time

import recipe
from django.conf import settings
from django.core.cache import cache
from redis.exceptions import NoPermissionError, RedisError

settings.configure(**{name: value for name, value in vars(recipe).items() if name.isupper()})
for number in itertools.count():
    try:
        cache.set("number", number)
        print(cache.get("number"), flush=True)
        cache.delete_pattern("*")
    except NoPermissionError:
        raise
    except RedisError:
        pass
    time.sleep(0.05)
