# SPDX-License-Identifier: Apache-2.0
"""The observers of the feature matrix and the soak test, in the order in which they attach."""
from clients import Clients
from feed_observer import Feed, PrefixFeed
from hot_keys_observer import HotKeys
from mirror_observer import Mirror
from push_observers import Events, Tracking
from restore_observers import Backup, Export, PointInTime, Save
from security_observers import Audit, RestrictedUser
from status_observer import Status

# The restricted user comes first, so that the mirror and the continuous backup start with it.
OBSERVERS = [RestrictedUser, Audit, Events, Tracking, Feed, PrefixFeed, Mirror, Backup, PointInTime,
             Export, Save, Status, HotKeys, Clients]
LEVEL_5_OBSERVERS = [o for o in OBSERVERS if o not in (PrefixFeed, HotKeys)]
