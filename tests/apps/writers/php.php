<?php
// SPDX-License-Identifier: Apache-2.0
// Writes keys with phpredis or Predis. test_client_failover.py describes the protocol.
declare(strict_types=1);

const HOST = '127.0.0.1';
const NAME = 'mymaster';
const TIMEOUT = 10.0;

// phpredis leaves the discovery of the master to the application. Laravel does the same as this.
function connect_through_sentinel(array $ports): Redis
{
    foreach ($ports as $port) {
        try {
            $address = (new RedisSentinel(HOST, $port, TIMEOUT))->getMasterAddrByName(NAME);
            if ($address) {
                $client = new Redis();
                $client->connect($address[0], (int) $address[1], TIMEOUT);
                return $client;
            }
        } catch (RedisException $error) {
            continue;
        }
    }
    throw new RedisException('no Sentinel names a reachable master');
}

function connect(string $mode, array $ports): object
{
    $seeds = array_map(fn (int $port): string => HOST . ":$port", $ports);
    if ($mode === 'phpredis-cluster') {
        return new RedisCluster(null, $seeds, TIMEOUT, TIMEOUT);
    }
    if ($mode === 'phpredis-sentinel') {
        return connect_through_sentinel($ports);
    }
    require_once 'Predis/Autoloader.php';
    Predis\Autoloader::register();
    return new Predis\Client(
        array_map(fn (string $seed): string => "tcp://$seed", $seeds),
        $mode === 'predis-cluster'
            ? ['cluster' => 'redis']
            : ['replication' => 'sentinel', 'service' => NAME]
    );
}

$mode = $argv[1];
$ports = array_map('intval', array_slice($argv, 2));
$client = connect($mode, $ports);
while (($line = fgets(STDIN)) !== false) {
    for ($key = trim($line);; usleep(50000)) {
        try {
            $client ??= connect($mode, $ports);
            if ($client->set($key, $key) && $client->get($key) === $key) {
                break;
            }
        } catch (Exception $error) {
            fwrite(STDERR, $error->getMessage() . "\n");
            if ($mode === 'phpredis-sentinel') {
                $client = null;
            }
        }
    }
    echo $line;
}
