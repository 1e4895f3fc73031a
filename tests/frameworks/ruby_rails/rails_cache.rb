# Rails's Redis cache store: each of its methods, with keys of many slots.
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
cache.write_multi(pages, expires_in: 600)
same pages.merge("new" => "made"), cache.fetch_multi(*pages.keys, "new", expires_in: 600) { "made" }
same 200, cache.delete_multi(pages.keys)
same [true, false], [cache.exist?("new"), cache.exist?("page/2")]
cache.delete("new")
same nil, cache.read("new")
same 1, cache.decrement("visits", 2)
same "forced", cache.fetch("home", force: true, expires_in: 600, race_condition_ttl: 5) { "forced" }
cache.with_local_cache { same({ "home" => "forced" }, cache.read_multi("home", "none")) }
same true, cache.stats.key?("used_memory") if cache.respond_to?(:stats) # since Rails 7

# With a namespace, `clear` scans and deletes. Without one, it flushes the database.
plain = ActiveSupport::Cache.lookup_store(:redis_cache_store, url: url, error_handler: fail_loudly)
plain.write_multi(pages)
cache.clear
same [nil, pages], [cache.read("home"), plain.read_multi(*pages.keys)]
plain.clear
same({}, plain.read_multi(*pages.keys))
