core_sources += files('command.c', 'default_eviction.c', 'feed/feed_name.c', 'failover.c', 'former_shard.c', 'functions.c', 'join.c', 'meta.c', 'mirror_claim.c', 'pattern.c', 'placement.c', 'planner.c', 'policy.c',
                      'record.c', 'reshard.c', 'reshard_change.c', 'reshard_codec.c', 'keyspace_shards.c',
                      'servers.c', 'keyspace_state.c', 'users.c', 'withdrawal.c',
                      'postponement.c', 'registration/registration.c', 'option/option.c',
                      'placement_region.c', 'region_option.c', 'survival.c', 'warnings.c', 'admission/admission.c')
