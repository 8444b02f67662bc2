core_sources += files('command.c', 'default_eviction.c', 'feed_name.c', 'force.c', 'former.c', 'functions.c', 'join.c', 'meta.c', 'pattern.c', 'place.c', 'plan.c', 'policy.c',
                      'record.c', 'reshard.c', 'reshard_change.c', 'reshard_codec.c', 'keyspace_shards.c',
                      'servers.c', 'keyspace_state.c', 'users.c', 'withdrawal.c',
                      'postponement.c',
                      'place_region.c', 'region_option.c', 'survival.c', 'warnings.c')
