# SPDX-License-Identifier: Apache-2.0
# Writes keys with redis-rb. test_client_failover.py describes the protocol.
require 'redis'

mode, *ports = ARGV
nodes = ports.map { |port| { host: '127.0.0.1', port: Integer(port) } }
writer, reader =
  if mode == 'redis-rb-cluster'
    [Redis.new(cluster: nodes)] * 2
  else
    %i[master slave].map { |role| Redis.new(host: 'mymaster', sentinels: nodes.dup, role: role) }
  end

$stdout.sync = true
$stdin.each_line(chomp: true) do |key|
  begin
    writer.set(key, key)
    raise Redis::BaseError, 'stale read' unless reader.get(key) == key
  rescue Redis::BaseError => e
    warn e.message
    sleep 0.05
    retry
  end
  puts key
end
