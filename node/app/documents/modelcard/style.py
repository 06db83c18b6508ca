"""A card's style sheet, for screens and for print."""

from typing import Final

STYLE: Final = """
*{box-sizing:border-box}
html{color-scheme:light;background:#eef1f4;color:#1c2530;font:14px/1.5 system-ui,"Segoe UI",Helvetica,Arial,sans-serif}
body{max-width:860px;margin:24px auto;padding:44px 52px;background:#fff;box-shadow:0 1px 4px #0002}
header{border-bottom:3px solid #16324f;padding-bottom:14px}
h1{margin:2px 0 4px;font-size:30px;line-height:1.2;color:#16324f}
h2{display:flex;justify-content:space-between;align-items:center;gap:12px;margin:30px 0 8px;padding-bottom:5px;
border-bottom:1px solid #c5ccd4;font-size:18px;color:#16324f;break-after:avoid}
h3{margin:18px 0 4px;font-size:14px;break-after:avoid}
p{margin:8px 0}
bdi{display:inline-block;max-width:100%;overflow:clip;overflow-wrap:anywhere;vertical-align:top}
code{font:12px/1.5 ui-monospace,Menlo,Consolas,"DejaVu Sans Mono",monospace;overflow-wrap:anywhere}
td{overflow:clip}
td bdi{display:inline;vertical-align:baseline}
table{width:100%;margin:8px 0;border-collapse:collapse;font-variant-numeric:tabular-nums}
tr,.numeric,figure,.tiles,section:last-child{break-inside:avoid}
th,td{padding:5px 12px 5px 0;border-bottom:1px solid #e8ebef;text-align:left;vertical-align:top}
th{color:#52606d;font-weight:600}
thead th{font-size:12px;vertical-align:bottom}
.facts{table-layout:fixed}
.facts th{width:28%}
.numeric :is(th,td):not(:first-child){text-align:right}
.kicker{margin:0;color:#52606d;font-size:12px;font-weight:600;letter-spacing:.08em;text-transform:uppercase}
.purpose{margin:0;font-size:16px}
.tiles{display:flex;flex-wrap:wrap;gap:10px;margin:18px 0}
.tiles div{flex:1 1 130px;padding:10px 14px;border:1px solid #d5dbe1;border-radius:6px;color:#52606d;font-size:12px}
.tiles b{display:block;color:#16324f;font-size:21px}
.note{color:#52606d;font-size:12px}
.warning{padding:10px 14px;border:2px solid #b3261e;border-radius:6px}
.command{padding:8px 12px;border:1px solid #d5dbe1;border-radius:6px;background:#f5f7f9}
.badge{padding:1px 9px;border:1px solid;border-radius:10px;font-size:11px;font-weight:600;white-space:nowrap}
.badge.proven{color:#17663a;background:#eaf6ee}
.badge.declared{color:#7a5200;background:#fdf5e1}
.badge.unverified{color:#b3261e;background:#fdeeed}
section.unverified{margin-top:30px;padding:0 18px 10px;border:2px dashed #b3261e;border-radius:6px;break-inside:avoid}
section.unverified h2{margin-top:14px}
figure{margin:14px 0}
figcaption{font-weight:600}
svg{display:block;width:100%;fill:#52606d;font-size:12px}
.pair{display:grid;grid-template-columns:1fr 1fr;gap:20px}
.legend{display:flex;flex-wrap:wrap;justify-content:center;gap:0 16px;margin:0;color:#52606d;font-size:12px}
.legend i{display:inline-block;width:16px;margin-right:5px;border-top:3px solid;vertical-align:middle}
@media screen and (max-width:640px){body{margin:0;padding:20px 14px}section{overflow-x:auto}.pair{display:block}}
@page{margin:16mm;@bottom-right{content:counter(page) " / " counter(pages);font:9px sans-serif}}
@media print{html{background:none;font-size:12px}body{max-width:none;margin:0;padding:0;box-shadow:none}
code,.note{font-size:10.5px}h2{margin-top:22px}}
"""
