-- Version 1 of the wire format. Do not change it.
if #ARGV[1] > 0 and redis.pcall('GETRANGE', KEYS[1], 0, #ARGV[1]) == ARGV[1] then
  if redis.pcall('DEL', KEYS[1]) == 1 then
    if ARGV[3] ~= '' then redis.pcall(ARGV[3], ARGV[2], '') end
    return {'held'}
  end
end
