# Rails's Redis cache store: computed values, many keys at once, counters, patterns and clearing.
require "active_support"
require "active_support/cache"

def same(wanted, found)
  raise "wanted #{wanted.inspect}, found #{found.inspect}" unless wanted == found
end

url = "redis://127.0.0.1:#{ENV.fetch("REDIS_PORT")}/#{ENV.fetch("REDIS_DATABASE")}"
fail_loudly = ->(exception:, **) { raise exception }
cache = ActiveSupport::Cache.lookup_store(:redis_cache_store, url: url, namespace: "app", error_handler: fail_loudly)
same "first", cache.fetch("home", expires_in: 600) { "first" }
same "first", cache.fetch("home") { "second" }
pages = (1..200).to_h { |number| ["page/#{number}", number] }
cache.write_multi(pages)
same pages, cache.read_multi(*pages.keys, "none")
same [1, 3], [cache.increment("visits", 1, expires_in: 600), cache.increment("visits", 2)]
same false, cache.write("home", "third", unless_exist: true)
cache.delete_matched("page/1*")
same 89, cache.read_multi(*pages.keys).size
cache.clear
same nil, cache.read("home")
