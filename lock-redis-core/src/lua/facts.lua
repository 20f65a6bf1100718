-- Reads: report.
-- Sets: nothing.
--
-- Returns the report of info.lua.
return report
